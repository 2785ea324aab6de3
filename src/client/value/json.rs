//! Conversion between values and application types, using serde. Requires the feature `json`.
//!
//! Every value except a binary value has a JSON representation. A `json` value is used as it is, a `string` value
//! becomes a JSON string, and `int64` and `double` values become JSON numbers. Null values, infinities and NaN become
//! `null`.

use std::marker::PhantomData;
use std::sync::Arc;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};

use crate::completion::Answered;
use crate::deliveries::event::{Event, EventStream, Topic};
use crate::error::RequestError;
use crate::reading::FetchedTopic;
use crate::value::{Value, arguments};
use crate::{Client, Response, Step, TopicPath};
use quorate_model::id::Position;

/// The error returned when a value does not match the application's type, or a type cannot be represented as JSON.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {reason}")]
#[non_exhaustive]
pub struct JsonError {
    /// The path of the topic or request.
    pub path: TopicPath,
    /// The error message from `serde_json`.
    pub reason: String,
}

/// The values of an event stream, deserialized as `T`. Other events are skipped. Created by [`EventStream::as_json`].
#[derive(Debug)]
pub struct JsonValues<'a, T> {
    events: &'a mut EventStream,
    value: PhantomData<fn() -> T>,
}

/// One value of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JsonValue<T> {
    /// The position of the event.
    pub position: Position,
    /// The topic.
    pub topic: Arc<Topic>,
    /// The deserialized value.
    pub value: T,
}

impl Client {
    /// Like [`set`](Self::set), but serializes `value`. A missing topic is added with the type `json`.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError};
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Price {
    ///     bid: f64,
    /// }
    ///
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// client.set_json("prices/gold", &Price { bid: 1943.5 }).await?;
    /// let price: Option<Price> = client.get_json("prices/gold").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`set`](Self::set), and with [`RequestError::Json`] if `value` cannot be
    /// serialized as JSON.
    pub async fn set_json<T: Serialize + ?Sized>(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: &T,
    ) -> Result<Answered, RequestError> {
        let path = arguments::path(path)?;
        let json = serde_json::to_vec(value).map_err(|error| error_at(&path, &error))?;
        self.set(&path, Value::Json(&json)).await
    }

    /// Like [`patch`](Self::patch), but takes the operations as a JSON value, and has no constraint.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let patch = serde_json::json!([{ "op": "replace", "path": "/bid", "value": 1943.5 }]);
    /// client.patch_json("prices/gold", &patch).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`patch`](Self::patch).
    pub async fn patch_json(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        patch: &serde_json::Value,
    ) -> Result<Answered, RequestError> {
        self.patch(path, &patch.to_string(), &[]).await
    }

    /// Reads the current value of a topic and deserializes it as `T`. Returns `None` if the topic does not exist or has
    /// no value.
    ///
    /// # Errors
    /// Fails for the same reasons as [`get`](Self::get), and with [`RequestError::Json`] if the value cannot be
    /// deserialized as `T`.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
    ) -> Result<Option<T>, RequestError> {
        let topic = self.get(path).await?;
        Ok(topic.and_then(|topic| topic.as_json()).transpose()?)
    }
}

impl Step {
    /// Like [`set`](Self::set), but serializes `value` for a topic of type `json`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if `path` is not a valid topic path, or `value` cannot be serialized as JSON.
    pub fn set_json<T: Serialize + ?Sized>(
        path: impl ToString,
        value: &T,
    ) -> Result<Self, RequestError> {
        let path = TopicPath::parse(&path.to_string())?;
        let json = serde_json::to_vec(value).map_err(|error| error_at(&path, &error))?;
        Ok(Self::set(path, Value::Json(&json)))
    }
}

impl FetchedTopic {
    /// Deserializes the value as `T`. Returns `None` if the topic has no value, if the value was not fetched, or if its
    /// type is unknown.
    #[must_use]
    pub fn as_json<T: DeserializeOwned>(&self) -> Option<Result<T, JsonError>> {
        Some(decode(&self.path, self.as_value()?))
    }
}

impl Response {
    /// Deserializes the value as `T`.
    ///
    /// # Errors
    /// Returns a [`JsonError`] if the value cannot be deserialized as `T`, or if its type is unknown.
    pub fn as_json<T: DeserializeOwned>(&self) -> Result<T, JsonError> {
        let unknown = || error_at(&self.path, &serde_json::Error::custom("an unknown type"));
        decode(&self.path, self.as_value().ok_or_else(unknown)?)
    }
}

impl Event {
    /// Deserializes the value as `T`. Returns `None` if the event has no value, or if its type is unknown.
    #[must_use]
    pub fn as_json<T: DeserializeOwned>(&self) -> Option<Result<T, JsonError>> {
        Some(decode(&self.topic()?.path, self.as_value()?))
    }
}

impl EventStream {
    /// Returns an adapter that deserializes the values of this stream as `T`.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut events = client.subscribe("?sensors//").await?;
    /// let mut temperatures = events.as_json::<f64>();
    /// while let Some(reading) = temperatures.next().await {
    ///     let reading = reading?;
    ///     println!("{}: {}", reading.topic.path, reading.value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn as_json<T: DeserializeOwned>(&mut self) -> JsonValues<'_, T> {
        JsonValues { events: self, value: PhantomData }
    }
}

impl<T: DeserializeOwned> JsonValues<'_, T> {
    /// Waits for the next value. Returns `None` when the session has ended. An error affects only one value, so you can
    /// keep reading. This method is cancel-safe.
    pub async fn next(&mut self) -> Option<Result<JsonValue<T>, JsonError>> {
        loop {
            let event = self.events.next().await?;
            let (Some(value), Some(topic)) = (event.as_json(), event.topic()) else { continue };
            let (position, topic) = (event.position(), Arc::clone(topic));
            return Some(value.map(|value| JsonValue { position, topic, value }));
        }
    }
}

fn decode<T: DeserializeOwned>(path: &TopicPath, value: Value<'_>) -> Result<T, JsonError> {
    use serde_json::Value as Json;
    let json = match value {
        Value::Json(text) => {
            return serde_json::from_slice(text).map_err(|error| error_at(path, &error));
        }
        Value::Binary(_) => {
            let error = serde_json::Error::custom("a binary value has no JSON form");
            return Err(error_at(path, &error));
        }
        Value::String(text) => Json::from(text),
        Value::Int64(number) => Json::from(number),
        Value::Double(number) => Json::from(number),
        Value::Null(_) => Json::Null,
    };
    serde_json::from_value(json).map_err(|error| error_at(path, &error))
}

fn error_at(path: &TopicPath, error: &serde_json::Error) -> JsonError {
    JsonError { path: path.clone(), reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicType;

    #[test]
    fn every_value_but_a_binary_one_has_a_json_form() {
        let path = TopicPath::parse("a").unwrap();
        assert_eq!(decode(&path, Value::Json(b"[1, 2]")), Ok(vec![1, 2]));
        assert_eq!(decode(&path, Value::String("[1]")), Ok("[1]".to_owned()));
        assert_eq!(decode(&path, Value::Int64(-7)), Ok(-7_i8));
        assert_eq!(decode(&path, Value::Int64(7)), Ok(7.0));
        assert_eq!(decode(&path, Value::Double(0.5)), Ok(Some(0.5)));
        assert_eq!(decode(&path, Value::Double(f64::NAN)), Ok(None::<f64>));
        assert_eq!(decode(&path, Value::Null(TopicType::Int64)), Ok(None::<i64>));
        for value in [Value::Binary(b"1"), Value::Json(b"{"), Value::String("1")] {
            let error = decode::<u8>(&path, value).unwrap_err();
            assert!(error.to_string().starts_with("a: "), "{error}");
        }
    }
}
