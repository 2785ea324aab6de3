//! Topics with their values and the events of time series, their removal policies, and the remote servers whose topics
//! are copied.

use std::sync::Arc;

use bytes::Buf;
use imbl::OrdSet;

use super::body::Body;
use super::error::RestoreError;
use super::{Reader, WITH_LEVELS, WITH_VIEWS};
use crate::id::{Index, Lineage, Position, SessionId, StreamId, TopicId};
use crate::limits;
use crate::machine::snapshot::WITH_AUTHOR;
use crate::node::address::NodeAddress;
use crate::removal::RemovalPolicy;
use crate::topic::headers::Headers;
use crate::topic::record::{DigestedValue, StreamHold};
use crate::topic::series::events::NewEvent;
use crate::topic::tree::RestoredTopic;
use crate::topic::tree::remotes::{Remote, RemoteDefinition, SourcePosition};
use crate::topic::tree::removals::{PolicyAuthor, RemovalRecord};
use crate::topic::value::own;

impl Reader {
    pub(super) fn topic(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let id = TopicId(body.u64()?);
        let (added, version) = (Index(body.u64()?), Index(body.u64()?));
        let legal = match self.version {
            0..WITH_LEVELS => 3,
            WITH_LEVELS..WITH_VIEWS => 7,
            _ => 31,
        };
        let flags = body.flags(legal, "flags")?;
        let derivation = if flags & 8 != 0 { body.u8()? } else { 0 };
        if flags & 8 != 0 && derivation == 0 {
            return Err(body.illegal("derivation"));
        }
        let specification = self.specifications.read(body)?;
        if flags & 16 != 0 && (derivation != 0 || specification.owner().is_none()) {
            return Err(body.illegal("flags"));
        }
        let path = body.path()?;
        let stream = match flags & 2 {
            0 => None,
            _ => Some(StreamHold {
                id: StreamId(body.u64()?),
                session: SessionId(body.u64()?),
                epoch: body.u32()?,
            }),
        };
        let headers = match flags & 4 {
            0 => Headers::none(),
            _ => body.headers()?,
        };
        // An own allocation: a slice would keep the whole record alive for as long as the topic.
        let value = (flags & 1 != 0).then(|| own(&body.rest()));
        let too_large = value.as_ref().is_some_and(|value| value.len() > limits::VALUE_BYTES_MAX);
        let has_headers_alone = value.is_none() && !headers.is_empty();
        if too_large || has_headers_alone || (value.is_some() && specification.dont_retain_value())
        {
            return Err(body.illegal("value"));
        }
        if version < added {
            return Err(body.illegal("version"));
        }
        if id.0 >= self.machine.topics.next_id() {
            return Err(body.illegal("identifier"));
        }
        self.topic = id;
        let topic = RestoredTopic {
            id,
            path,
            specification,
            added,
            version,
            value,
            stream,
            headers,
            derivation,
            owner_needs_permission: flags & 16 != 0,
        };
        if self.machine.topics.restore(topic) {
            Ok(())
        } else {
            Err(RestoreError::Double { kind: body.kind })
        }
    }

    pub(super) fn event(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (sequence, timestamp_ms, accepted_ms) = (body.u64()?, body.u64()?, body.u64()?);
        let original = body.u64()?.checked_sub(1);
        let has_value = body.flags(1, "flags")? == 1;
        let author = &body.text()?;
        let value = has_value.then(|| own(&body.rest()));
        let digested = &DigestedValue::of(value.as_ref());
        let value = value.clone();
        let event = NewEvent { timestamp_ms, accepted_ms, author, original, value, digested };
        match self.machine.topics.restore_event(self.topic, sequence, event) {
            true => Ok(()),
            false => Err(body.illegal("event")),
        }
    }

    pub(super) fn removal(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let topic = TopicId(body.u64()?);
        let (added_ms, version) = (body.u64()?, Index(body.u64()?));
        let count = body.u8()?;
        let has_author = self.version >= WITH_VIEWS && count >= WITH_AUTHOR;
        let count = if has_author { count - WITH_AUTHOR } else { count };
        let since_ms = (0..count).map(|_| Ok(body.u64()?.checked_sub(1)));
        let since_ms = since_ms.collect::<Result<Vec<_>, RestoreError>>()?;
        let author = match has_author {
            false => None,
            true => Some(Arc::new(PolicyAuthor { principal: body.text()?, roles: body.texts()? })),
        };
        let mut sessions = OrdSet::new();
        while body.bytes.has_remaining() {
            sessions.insert(SessionId(body.u64()?));
        }
        let policy = self
            .machine
            .topics
            .get(topic)
            .and_then(|topic| RemovalPolicy::parse(topic.info().specification.removal()?).ok());
        let Some(policy) = policy.filter(|policy| policy.condition_count() == since_ms.len())
        else {
            return Err(body.illegal("policy"));
        };
        let about_updates = policy.about_updates();
        let record = RemovalRecord { added_ms, version, since_ms, sessions, about_updates, author };
        match self.machine.topics.removals_mut().insert(topic, record) {
            true => Ok(()),
            false => Err(RestoreError::Double { kind: body.kind }),
        }
    }

    pub(super) fn message_topic(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (topic, principal, topics) =
            (TopicId(body.u64()?), body.text()?, &mut self.machine.topics);
        if topics.get(topic).is_none() || topics.of_messages().principal_of(topic).is_some() {
            return Err(body.illegal("topic"));
        }
        topics.of_messages_mut().insert(topic, &principal);
        Ok(())
    }

    pub(super) fn remote(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (put, steps, resets) = (Index(body.u64()?), body.u64()?, body.u64()?);
        let flags = body.flags(3, "flags")?;
        let (name, selector) = (body.text()?, body.text()?);
        let branch = body.path()?;
        let (principal, credentials) = (body.text()?, body.text()?);
        let addresses = body.texts()?.into_iter().map(|text| NodeAddress::parse(&text));
        let addresses = addresses.collect::<Result<_, _>>().map_err(|_| body.illegal("address"))?;
        let position = match flags & 1 {
            0 => None,
            _ => {
                let (lineage, index) = (Lineage(body.u64()?), Index(body.u64()?));
                let position = Position { index, ordinal: body.u32()? };
                Some(SourcePosition { lineage, position })
            }
        };
        let definition =
            RemoteDefinition { name, addresses, selector, branch, principal, credentials };
        let (definition, is_leaving) = (Arc::new(definition), flags & 2 != 0);
        let remote = Remote { definition, put, steps, position, resets, topics: 0, is_leaving };
        match self.machine.topics.restore_remote(remote) {
            true => Ok(()),
            false => Err(body.illegal("remote server")),
        }
    }
}
