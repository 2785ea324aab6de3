//! Values as types of the application, by serde. Needs the feature `json`.
//!
//! Every value but a binary one has a JSON form: that of a `json` topic is its text, that of a `string`
//! topic a string, that of `int64` and `double` a number. Null, infinite and undefined numbers are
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
use crate::{Client, Response, TopicPath};
use quorate_model::id::Position;

/// A value does not fit the application's type, or a type has no JSON form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {reason}")]
#[non_exhaustive]
pub struct JsonError {
    /// The path of the topic or request.
    pub path: TopicPath,
    /// The explanation of `serde_json`.
    pub reason: String,
}

/// The values of an event stream as `T`; other events are skipped. Made by
/// [`EventStream::as_json`].
#[derive(Debug)]
pub struct JsonValues<'a, T> {
    events: &'a mut EventStream,
    value: PhantomData<fn() -> T>,
}

/// One value of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JsonValue<T> {
    /// Position of the event.
    pub position: Position,
    /// The topic.
    pub topic: Arc<Topic>,
    /// Its value.
    pub value: T,
}

impl Client {
    /// Sets an existing topic of type `json` to `value` and waits for the outcome. Adding the topic:
    /// `client.add_topic(path, TopicType::Json)`.
    ///
    /// ```no_run
    /// # mod quorate { pub use quorate_client as client; }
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
    /// As [`set`](Self::set); [`RequestError::Json`] if `value` has no JSON form.
    pub async fn set_json<T: Serialize + ?Sized>(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: &T,
    ) -> Result<Answered, RequestError> {
        let path = arguments::path(path)?;
        let json = serde_json::to_vec(value).map_err(|error| error_at(&path, &error))?;
        self.set(&path, Value::Json(&json)).await
    }

    /// The current value of a topic as `T`; `None` if there is no such topic or it has no value.
    ///
    /// # Errors
    /// As [`get`](Self::get); [`RequestError::Json`] if the value is not a `T`.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
    ) -> Result<Option<T>, RequestError> {
        let topic = self.get(path).await?;
        Ok(topic.and_then(|topic| topic.as_json()).transpose()?)
    }
}

impl FetchedTopic {
    /// The value as `T`; `None` if the topic has none, it was not fetched, or its type is not known.
    #[must_use]
    pub fn as_json<T: DeserializeOwned>(&self) -> Option<Result<T, JsonError>> {
        Some(decode(&self.path, self.as_value()?))
    }
}

impl Response {
    /// The value as `T`.
    ///
    /// # Errors
    /// [`JsonError`] if the value is not a `T`, or its type is not known.
    pub fn as_json<T: DeserializeOwned>(&self) -> Result<T, JsonError> {
        let unknown = || error_at(&self.path, &serde_json::Error::custom("an unknown type"));
        decode(&self.path, self.as_value().ok_or_else(unknown)?)
    }
}

impl Event {
    /// The value as `T`; `None` if the event has none, or its type is not known.
    #[must_use]
    pub fn as_json<T: DeserializeOwned>(&self) -> Option<Result<T, JsonError>> {
        Some(decode(&self.topic()?.path, self.as_value()?))
    }
}

impl EventStream {
    /// The values of this stream as `T`.
    ///
    /// ```no_run
    /// # mod quorate { pub use quorate_client as client; }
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
    /// The next value; `None` when the session is over. An error concerns one value only. Cancel-safe.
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
