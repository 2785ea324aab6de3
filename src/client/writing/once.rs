//! Writes with an idempotency key.

use super::SetTopic;
use super::transaction::Transaction;
use crate::AppendedEvent;
use crate::Client;
use crate::completion::Answered;
use crate::error::RequestError;
use crate::reading::series::appended;
use crate::value::{Value, arguments};
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::topic::ConstraintNode;

/// One write with an idempotency key, from [`Client::once`].
#[derive(Debug)]
#[must_use = "a key has no effect until you call a method that writes"]
pub struct Once<'a> {
    client: &'a Client,
    key: String,
}

impl Client {
    /// Gives a write a key, so that you can repeat it after a timeout or a restart. For at least ten minutes, a repetition by
    /// the same principal changes nothing and gets the first answer. A different write with the key gets `KeyReused` (326).
    pub fn once(&self, key: impl Into<String>) -> Once<'_> {
        Once { client: self, key: key.into() }
    }
}

impl Once<'_> {
    /// Like [`Client::set_topic`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn set_topic(self, set: SetTopic<'_>) -> Result<Answered, RequestError> {
        self.send(self.client.set_command(&set)?).await
    }

    /// Like [`Client::patch`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn patch(
        self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        patch: &str,
        constraint: &[ConstraintNode],
    ) -> Result<Answered, RequestError> {
        self.send(self.client.patch_command(&arguments::path(path)?, patch, constraint)?).await
    }

    /// Like [`Client::publish`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn publish(
        self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
    ) -> Result<Answered, RequestError> {
        self.publish_with(path, value, &Headers::none()).await
    }

    /// Like [`Client::publish_with`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn publish_with(
        self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        headers: &Headers,
    ) -> Result<Answered, RequestError> {
        self.send(self.client.message(&arguments::path(path)?, &value.into(), headers)?).await
    }

    /// Like [`Client::append_event`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn append_event(
        self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        timestamp_ms: Option<u64>,
    ) -> Result<AppendedEvent, RequestError> {
        let path = arguments::path(path)?.to_string();
        let value = value.into();
        self.client.admit_value(&value)?;
        appended(
            self.send(ClientCommand::AppendEvent { path, value: value.to_wire(), timestamp_ms })
                .await?,
        )
    }

    /// Like [`Client::edit_event`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn edit_event(
        self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        original: u64,
        value: impl Into<Value<'_>>,
    ) -> Result<AppendedEvent, RequestError> {
        let path = arguments::path(path)?.to_string();
        let value = value.into();
        self.client.admit_value(&value)?;
        appended(
            self.send(ClientCommand::EditEvent { path, original, value: value.to_wire() }).await?,
        )
    }

    /// Like [`Client::transact`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn transact(self, transaction: &Transaction) -> Result<Answered, RequestError> {
        self.send(transaction.command()?).await
    }

    async fn send(&self, command: ClientCommand) -> Result<Answered, RequestError> {
        self.client
            .answer(&ClientCommand::Once { key: self.key.clone(), command: Box::new(command) })
            .await
    }
}
