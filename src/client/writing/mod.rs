//! The client's write operations: adding, updating and removing topics.

mod message;
pub(crate) mod once;
mod patch;
mod placement;
pub(crate) mod publisher;
pub(crate) mod transaction;
pub(crate) mod update_stream;

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::sync::oneshot;

use self::placement::belongs_locally;
use self::update_stream::UpdateStream;
use crate::Client;
use crate::completion::{Answered, Detail, Pending, Waiter};
use crate::error::RequestError;
use crate::outbox::{Outbox, weight};
use crate::shared::Shared;
use crate::value::{Value, arguments};
use quorate_model::id::{Index, TopicId};
use quorate_model::selector::Selector;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::specification::Specification;
use quorate_model::topic::update_options::UpdateOptions;
use quorate_protocol::ClientMessage;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::frame::{OVERHEAD_BYTES, put_frame};
use quorate_protocol::kind;
use quorate_protocol::record::{self, Target};
use quorate_protocol::topic::{ConstraintNode, WireSpecification};

/// A topic that was added or looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddedTopic {
    /// The topic's identifier. Updating a topic by its identifier is more efficient than by its path.
    pub topic: TopicId,
    /// Whether this call created the topic. It is `false` if the topic already existed.
    pub created: bool,
    /// The command's index in the log.
    pub index: Index,
}

/// An update that can have a constraint (compare-and-set), and can add its topic.
#[derive(Debug, Clone, PartialEq)]
pub struct SetTopic<'a> {
    /// The path of the topic to set.
    pub path: &'a TopicPath,
    /// The specification with which a missing topic is added, and which an existing topic must have. With `None`, a missing
    /// topic is refused.
    pub specification: Option<&'a Specification>,
    /// A condition that must be satisfied when the update is applied, as a list of nodes in prefix order. An empty list
    /// is always satisfied.
    pub constraint: &'a [ConstraintNode],
    /// The new value.
    pub value: Value<'a>,
}

/// What an update by path does if there is no topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Add,
    Refuse,
}

impl Client {
    /// Adds a topic, or returns the existing topic if it has the same specification. You can pass a [`TopicType`] as a
    /// specification with default properties.
    ///
    /// [`TopicType`]: crate::TopicType
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The code is 302 (`ExistsMismatch`) if the topic exists with a
    /// different specification.
    pub async fn add_topic(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        specification: impl Into<Specification>,
    ) -> Result<AddedTopic, RequestError> {
        let command = ClientCommand::AddTopic {
            path: arguments::path(path)?.as_str().to_owned(),
            specification: wire(&specification.into()),
        };
        added(self.answer(&command).await?)
    }

    /// Like [`add_topic`](Self::add_topic), but does not wait for the result, which is a [`Detail::Topic`].
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the session has ended.
    pub async fn begin_add_topic(
        &self,
        path: &TopicPath,
        specification: &Specification,
    ) -> Result<Pending, RequestError> {
        let command = ClientCommand::AddTopic {
            path: path.as_str().to_owned(),
            specification: wire(specification),
        };
        self.command(&command, None).await
    }

    /// Looks up an existing topic.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The code is 301 (`NoSuchTopic`) if the topic does not exist.
    pub async fn open_topic(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
    ) -> Result<AddedTopic, RequestError> {
        let path = arguments::path(path)?.as_str().to_owned();
        let command = ClientCommand::OpenTopic { path };
        added(self.answer(&command).await?)
    }

    /// Sends an update without waiting for its acknowledgement. The call waits only while too many commands are in
    /// flight. A client's updates are applied in the order of these calls. Unlike [`set`](Self::set), it never adds a topic.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the value is too large or the session has ended. Await the [`Pending`] to learn
    /// the outcome of the update itself.
    pub async fn update(&self, target: &Target, value: Value<'_>) -> Result<Pending, RequestError> {
        self.update_with(target, value, UpdateOptions::default()).await
    }

    /// Like [`update`](Self::update), but with options to publish the value even if it is unchanged, to publish it
    /// without storing it, or to send headers.
    ///
    /// # Errors
    /// Returns the same errors as [`update`](Self::update).
    pub async fn update_with(
        &self,
        target: &Target,
        value: Value<'_>,
        options: UpdateOptions,
    ) -> Result<Pending, RequestError> {
        self.send_update(target, IfMissing::Refuse, value, options).await
    }

    async fn send_update(
        &self,
        target: &Target,
        if_missing: IfMissing,
        value: Value<'_>,
        options: UpdateOptions,
    ) -> Result<Pending, RequestError> {
        let weight = self.admit_value(&value)?;
        let waited = self.shared().place(weight).await?;
        let (sender, answer) = oneshot::channel();
        let request =
            self.write_update(target, if_missing, &value, &options, weight, Waiter::One(sender))?;
        Ok(Pending { request, waited, answer })
    }

    /// Sets a topic's value and waits for the acknowledgement. A missing topic is added with the type of the value. An
    /// existing topic keeps its type, to which the node converts a number or a string that fits it.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The code is 305 (`IncompatibleValue`) if the value does not fit the
    /// topic's type, and 301 (`NoSuchTopic`) if the topic is missing and the session may not add it.
    pub async fn set(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
    ) -> Result<Answered, RequestError> {
        self.set_with(path, value, UpdateOptions::default()).await
    }

    /// Like [`set`](Self::set), but with options.
    ///
    /// # Errors
    /// Returns the same errors as [`set`](Self::set).
    pub async fn set_with(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        options: UpdateOptions,
    ) -> Result<Answered, RequestError> {
        let target = Target::Path(arguments::path(path)?);
        let pending = self.send_update(&target, IfMissing::Add, value.into(), options).await?;
        self.answer_of(pending).await
    }

    /// Like [`set`](Self::set), but never adds a topic.
    ///
    /// # Errors
    /// Returns the same errors as [`set`](Self::set). The code is 301 (`NoSuchTopic`) whenever the topic is missing.
    pub async fn set_existing(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
    ) -> Result<Answered, RequestError> {
        self.set_existing_with(path, value, UpdateOptions::default()).await
    }

    /// Like [`set_existing`](Self::set_existing), but with options.
    ///
    /// # Errors
    /// Returns the same errors as [`set_existing`](Self::set_existing).
    pub async fn set_existing_with(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        options: UpdateOptions,
    ) -> Result<Answered, RequestError> {
        let target = Target::Path(arguments::path(path)?);
        let pending = self.update_with(&target, value.into(), options).await?;
        self.answer_of(pending).await
    }

    /// Sets a topic's value if a constraint is satisfied (compare-and-set). If a specification is given, a missing
    /// topic is added first.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The code is 306 (`UnsatisfiedConstraint`) if the constraint is
    /// not satisfied.
    pub async fn set_topic(&self, set: SetTopic<'_>) -> Result<Answered, RequestError> {
        let pending = self.begin_set_topic(set).await?;
        self.answer_of(pending).await
    }

    /// Like [`set_topic`](Self::set_topic), but does not wait for the result.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the value is too large or the session has ended.
    pub async fn begin_set_topic(&self, set: SetTopic<'_>) -> Result<Pending, RequestError> {
        self.command(&self.set_command(&set)?, None).await
    }

    fn set_command(&self, set: &SetTopic<'_>) -> Result<ClientCommand, RequestError> {
        self.admit_value(&set.value)?;
        Ok(ClientCommand::SetTopic {
            path: set.path.as_str().to_owned(),
            specification: set.specification.map(wire),
            constraint: set.constraint.to_vec(),
            value: set.value.to_wire(),
            add: None,
        })
    }

    /// Opens an update stream. The stream is the topic's only writer, and stays valid until another stream is opened or
    /// the topic is set in another way.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The code is 301 (`NoSuchTopic`) if the topic does not exist and
    /// no specification is given, and 306 (`UnsatisfiedConstraint`) if the constraint is not satisfied.
    pub async fn open_stream(
        &self,
        path: &TopicPath,
        specification: Option<&Specification>,
        constraint: &[ConstraintNode],
    ) -> Result<UpdateStream, RequestError> {
        let command = ClientCommand::OpenStream {
            path: path.as_str().to_owned(),
            specification: specification.map(wire),
            constraint: constraint.to_vec(),
            value: None,
        };
        match self.answer(&command).await?.detail {
            Detail::Stream { stream, topic, created } => {
                Ok(UpdateStream::new(self.clone(), topic, stream, created))
            }
            _ => Err(RequestError::Mismatched),
        }
    }

    /// Removes all topics that match `selector`, and returns how many were removed. The topics are removed in batches,
    /// not atomically, so other sessions may see a partial removal.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if a batch fails. The topics in earlier batches stay removed.
    pub async fn remove(&self, selector: &str) -> Result<u64, RequestError> {
        let ranges = Selector::parse(selector)?.ranges();
        let mut removed = 0;
        for is_local in [false, true] {
            // A log without the topic does not know its owner, and would refuse the removal.
            if self.shared().replicated.concern(&ranges, !is_local) {
                removed += self.remove_from(selector, is_local).await?;
            }
        }
        Ok(removed)
    }

    /// Removes the topics of one log.
    async fn remove_from(&self, selector: &str, is_local: bool) -> Result<u64, RequestError> {
        let (mut removed, mut from) = (0, None);
        loop {
            let command =
                ClientCommand::RemoveTopics { selector: selector.to_owned(), from: from.take() };
            let pending = self.command_to(&command, is_local, None).await?;
            let Detail::Removed { count, next } = self.answer_of(pending).await?.detail else {
                return Err(RequestError::Mismatched);
            };
            removed += u64::from(count);
            match next {
                Some(next) => from = Some(next),
                None => return Ok(removed),
            }
        }
    }

    /// Adds a selection to a named scope of the session, without creating an event stream. Events of the selected
    /// topics are delivered to every stream from [`subscribe`](Self::subscribe) whose selector matches. The call
    /// returns when the cluster has applied the selection, and the values then follow on those streams.
    ///
    /// Do not use scope names that begin with `stream-`, because `subscribe` uses them.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn select(&self, scope: &str, selector: &str) -> Result<(), RequestError> {
        crate::wildcards::check(selector)?;
        self.selection(scope, selector, true).await
    }

    /// Deselects topics in a scope of the session.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn deselect(&self, scope: &str, selector: &str) -> Result<(), RequestError> {
        self.selection(scope, selector, false).await
    }

    async fn selection(
        &self,
        scope: &str,
        selector: &str,
        select: bool,
    ) -> Result<(), RequestError> {
        Selector::parse(selector)?;
        let (scope, selector) = (scope.to_owned(), selector.to_owned());
        let command = ClientCommand::Select { scope, selector, select };
        self.establish(&command, Some(0)).await
    }

    /// Sends a command and waits for its outcome.
    pub(crate) async fn answer(&self, command: &ClientCommand) -> Result<Answered, RequestError> {
        let pending = self.command(command, None).await?;
        self.answer_of(pending).await
    }

    /// Sends a command; one that changes selections names the local stream that it is for, or 0.
    pub(crate) async fn command(
        &self,
        command: &ClientCommand,
        select_for: Option<u64>,
    ) -> Result<Pending, RequestError> {
        let is_local = belongs_locally(command, &self.shared().replicated);
        self.command_to(command, is_local, select_for).await
    }

    /// Sends a command to the cluster's log, or to the local one of the node that serves the session.
    async fn command_to(
        &self,
        command: &ClientCommand,
        is_local: bool,
        select_for: Option<u64>,
    ) -> Result<Pending, RequestError> {
        let (frame, weight) = self.frame_of(command)?;
        let waited = self.shared().place(weight).await?;
        Ok(Pending { waited, ..self.write_frame(&frame, weight, is_local, select_for)? })
    }

    /// Sends a command before those that wait for room in the window, and waits for its answer without a time limit.
    pub(crate) async fn answer_first(
        &self,
        command: &ClientCommand,
    ) -> Result<Answered, RequestError> {
        let (frame, weight) = self.frame_of(command)?;
        self.shared().place_first(weight).await?;
        let pending = self.write_frame(&frame, weight, false, None)?;
        pending.await
    }

    /// Returns the frame of a command with the number 0, and the places of the window that it takes.
    fn frame_of(&self, command: &ClientCommand) -> Result<(BytesMut, u32), RequestError> {
        let mut frame = BytesMut::new();
        ClientMessage::put_command(&mut frame, 0, command);
        let bytes = frame.len() - OVERHEAD_BYTES;
        let bytes_max = kind::body_bytes_max(kind::COMMAND);
        if bytes > bytes_max {
            return Err(RequestError::CommandTooLarge { bytes, bytes_max });
        }
        Ok((frame, weight(bytes).min(self.shared().window.weight_max)))
    }

    /// Numbers and writes a command for which the caller holds `weight` places of the window.
    fn write_frame(
        &self,
        frame: &[u8],
        weight: u32,
        is_local: bool,
        select_for: Option<u64>,
    ) -> Result<Pending, RequestError> {
        let (sender, answer) = oneshot::channel();
        let request =
            self.write_frame_for(frame, weight, is_local, select_for, Waiter::One(sender))?;
        Ok(Pending { request, waited: Duration::ZERO, answer })
    }

    /// As [`write_frame`](Self::write_frame), for any receiver of the answer. Returns the request number.
    fn write_frame_for(
        &self,
        frame: &[u8],
        weight: u32,
        is_local: bool,
        select_for: Option<u64>,
        waiter: Waiter,
    ) -> Result<u64, RequestError> {
        let shared = self.shared();
        let begun = shared.deliveries().begun();
        shared.write(weight, |outbox| {
            let write = |buffer: &mut BytesMut, request| {
                // The frame was written with number 0: only the number differs.
                put_frame(buffer, kind::COMMAND, |body| {
                    body.put_u64_le(request);
                    body.put_slice(frame.get(OVERHEAD_BYTES + 8..).unwrap_or_default());
                });
            };
            let request = match is_local {
                true => outbox.local_command(weight, waiter, write),
                false => outbox.command(weight, waiter, write),
            }?;
            if let Some(stream) = select_for {
                outbox.select_sent(request, stream, begun);
            }
            Ok(request)
        })
    }

    /// Checks a value's size; returns the places of the window that its update takes.
    pub(crate) fn admit_value(&self, value: &Value<'_>) -> Result<u32, RequestError> {
        let bytes = value.len();
        let bytes_max = quorate_model::limits::VALUE_BYTES_MAX;
        if bytes > bytes_max {
            return Err(RequestError::ValueTooLarge { bytes, bytes_max });
        }
        Ok(weight(bytes).min(self.shared().window.weight_max))
    }

    /// Writes an update for which the caller holds `weight` places of the window.
    pub(crate) fn write_update(
        &self,
        target: &Target,
        if_missing: IfMissing,
        value: &Value<'_>,
        options: &UpdateOptions,
        weight: u32,
        waiter: Waiter,
    ) -> Result<u64, RequestError> {
        let is_local = match target {
            Target::Topic(topic) | Target::Stream(topic, _) => topic.is_local(),
            Target::Path(path) => !self.shared().replicated.contains(path),
        };
        self.shared().write(weight, |outbox| {
            let write = |buffer: &mut BytesMut, request| {
                put_frame(buffer, kind::UPDATE, |body| {
                    body.put_u64_le(request);
                    let start = body.len();
                    value.with_bytes(|bytes| {
                        let value_type = value.value_type() as u8;
                        record::put_record_with(body, target, value_type, options, bytes);
                    });
                    if if_missing == IfMissing::Add {
                        record::add_if_missing(body.get_mut(start..).unwrap_or_default());
                    }
                });
            };
            match is_local {
                true => outbox.local_command(weight, waiter, write),
                false => outbox.command(weight, waiter, write),
            }
        })
    }
}

impl Shared {
    /// Waits for `weight` places of the window; the command's answer returns them. Returns the part of the call's
    /// timeout that the wait has used.
    pub(crate) async fn place(&self, weight: u32) -> Result<Duration, RequestError> {
        if self.config.renew_session || self.config.timeout.is_some() {
            // A caller that always finds room must still let the client's task run.
            tokio::task::coop::consume_budget().await;
            if self.held_commands.try_lock().is_ok() && self.try_place(weight).is_ok() {
                return Ok(Duration::ZERO);
            }
            return Box::pin(self.place_in_time(weight)).await;
        }
        let _turn = self.held_commands.lock().await;
        self.place_first(weight).await?;
        Ok(Duration::ZERO)
    }

    /// As [`place`](Self::place), without waiting.
    pub(crate) fn try_place(&self, weight: u32) -> Result<(), RequestError> {
        if self.holds_commands() {
            return Err(RequestError::WindowFull);
        }
        match self.window.places().try_acquire_many(weight) {
            Ok(places) => {
                places.forget();
                Ok(())
            }
            Err(tokio::sync::TryAcquireError::NoPermits) => Err(RequestError::WindowFull),
            Err(tokio::sync::TryAcquireError::Closed) => Err(self.over()),
        }
    }

    /// Writes a command for which `weight` places are held, and wakes the writer.
    fn write(
        &self,
        weight: u32,
        write: impl FnOnce(&mut Outbox) -> Result<u64, RequestError>,
    ) -> Result<u64, RequestError> {
        let written = write(&mut self.outbox());
        match written {
            Ok(_) => self.to_send.notify_one(),
            Err(_) => self.window.give_back(weight as usize),
        }
        written
    }

    /// The error of a call after the session's end.
    pub(crate) fn over(&self) -> RequestError {
        let reason = self.ended();
        RequestError::SessionEnded(
            reason.unwrap_or_else(|| crate::error::SessionEnded::Closed.into()),
        )
    }
}

fn added(answered: Answered) -> Result<AddedTopic, RequestError> {
    let index = answered.index;
    match answered.detail {
        Detail::Topic { topic, created } => Ok(AddedTopic { topic, created, index }),
        _ => Err(RequestError::Mismatched),
    }
}

fn wire(specification: &Specification) -> WireSpecification {
    WireSpecification {
        topic_type: specification.topic_type() as u8,
        properties: specification.requested_properties(),
    }
}
