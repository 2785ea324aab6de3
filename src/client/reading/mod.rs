//! Reads of topics, of the session and of the cluster's state; changes of members and passwords,
//! which are sent as reads; and the commands of views and collectors, beside their reads.

mod backup;
pub(super) mod history;
pub(super) mod metrics;
mod remotes;
pub(super) mod security;
pub(super) mod series;
mod session_trees;
mod views;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::Client;
use crate::error::RequestError;
use crate::outbox::read_refusal;
use crate::shared::Shared;
use crate::value::{Value, arguments};
use quorate_model::id::{Index, TopicId};
use quorate_model::selector::Selector;
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::specification::TopicType;
use quorate_protocol::read::snapshots::MemberSnapshot;
use quorate_protocol::read::{
    Answer, Fetch, Level, NewPassword, Query, Read, ReadReply, SessionInfo,
};

/// Longest pause before a refused read is sent again.
const RETRY_MAX: Duration = Duration::from_secs(1);
/// How long members have to write their snapshots: the longest deadline that a node accepts.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(300);

/// The items of a page, and the key of the next one.
type Page<T> = (Vec<T>, Option<String>);

/// A function that takes a value out of one kind of [`Answer`], and is `None` for all other kinds.
macro_rules! pick {
    ($kind:pat => $value:expr) => {
        |answer: Answer| match answer {
            $kind => Some($value),
            _ => None,
        }
    };
}
pub(super) use pick;

/// Options that specify how current the result of a read must be, and how long to wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReadOptions {
    /// How current the result must be. The default is `Local`.
    pub level: Level,
    /// The timeout of the read. `None` uses [`Patience::request`](super::Patience::request).
    pub deadline: Option<Duration>,
}

impl From<Level> for ReadOptions {
    fn from(level: Level) -> Self {
        Self { level, deadline: None }
    }
}

/// Describes how current the result of a read is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Freshness {
    /// The state that was read includes every command up to this index.
    pub index: Index,
    /// The time since the node last confirmed that its state was current.
    pub age: Duration,
    /// Whether the node answered without a quorum.
    pub stale: bool,
}

/// The result of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fetched {
    /// The matching topics, in path order.
    pub topics: Vec<FetchedTopic>,
    /// Whether a limit truncated the result. To continue, fetch again, starting after the last path.
    pub more: bool,
    /// How current the result is.
    pub freshness: Freshness,
}

/// One topic in the result of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FetchedTopic {
    /// The topic's path.
    pub path: TopicPath,
    /// The topic's identifier.
    pub topic: TopicId,
    /// The topic's type, or `None` if this version of the library does not know the type.
    pub topic_type: Option<TopicType>,
    /// The topic's properties, if they were requested.
    pub properties: BTreeMap<String, String>,
    /// The topic's value, if it has one and values were requested.
    pub value: Option<Bytes>,
    /// The index of the command that set the value.
    pub version: Option<Index>,
    /// The size of the value in bytes, if the topic has a value and sizes were requested.
    pub size: Option<u64>,
    /// The headers of the value, if values were requested.
    pub headers: Headers,
    /// Whether a view or a remote server maintains the topic. It is always `false` unless properties were requested.
    pub is_derived: bool,
}

impl FetchedTopic {
    /// For the tests of the server: a topic that was fetched without its properties and its value.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    #[must_use]
    pub fn without_value(topic: &crate::Topic) -> Self {
        Self {
            path: topic.path.clone(),
            topic: topic.id,
            topic_type: topic.topic_type,
            properties: BTreeMap::new(),
            value: None,
            version: None,
            size: None,
            headers: Headers::none(),
            is_derived: false,
        }
    }

    /// Returns the typed value. Returns `None` if the topic has no value, if the value was not fetched, or if this
    /// version of the library does not know its type.
    #[must_use]
    pub fn as_value(&self) -> Option<Value<'_>> {
        Value::of_type(self.topic_type?, Some(self.value.as_deref()?))
    }
}

impl Client {
    /// Reads one topic with its value and properties. Returns `None` if the topic does not exist. The result reflects
    /// every command for which this session has received a reply. To read the cluster's latest state, use
    /// [`fetch`](Self::fetch) with the level `Linearizable`.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError, Value};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let topic = client.get("rooms/attic/temperature").await?;
    /// if let Some(Value::Double(celsius)) = topic.as_ref().and_then(|topic| topic.as_value()) {
    ///     println!("{celsius} °C");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`fetch`](Self::fetch), and with [`RequestError::Path`] if `path` is not a valid
    /// topic path.
    pub async fn get(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
    ) -> Result<Option<FetchedTopic>, RequestError> {
        let selector = Selector::path(&arguments::path(path)?).to_string();
        let fetch = Fetch { selector, values: Some(0), properties: true, ..Fetch::default() };
        Ok(self.fetch(fetch, Level::Local).await?.topics.pop())
    }

    /// Reads the topics that match a selector, without subscribing to them.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; pub(crate) use quorate_protocol as protocol; }
    /// # use quorate::client::{Client, RequestError};
    /// # use quorate::protocol::read::{Fetch, Level};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let fetch = Fetch { selector: "?rooms//".into(), values: Some(0), ..Fetch::default() };
    /// for topic in client.fetch(fetch, Level::Linearizable).await?.topics {
    ///     println!("{} {:?}", topic.path, topic.value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The client retries after transient errors until the deadline.
    pub async fn fetch(
        &self,
        fetch: Fetch,
        options: impl Into<ReadOptions>,
    ) -> Result<Fetched, RequestError> {
        Selector::parse(&fetch.selector)?;
        fetched(self.read(Query::Fetch(fetch), options.into()).await?)
    }

    /// Waits until the node has applied the command at `index`, such as a write by another client. Every later read of
    /// this client includes that command, on any node.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the node does not reach the index before the timeout. Later reads are then unaffected.
    pub async fn catch_up(&self, index: Index) -> Result<Freshness, RequestError> {
        let reply = self.read_at_least(Query::Ping, Level::Local.into(), index).await?;
        Ok(freshness(&reply))
    }

    /// Pings the node and returns how current its state is.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn ping(&self, options: impl Into<ReadOptions>) -> Result<Freshness, RequestError> {
        let reply = self.read(Query::Ping, options.into()).await?;
        match reply.answer {
            Answer::Pong => Ok(freshness(&reply)),
            _ => Err(RequestError::Mismatched),
        }
    }

    /// Returns the principal, roles and properties that the cluster has recorded for this client's session.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn session_info(&self) -> Result<SessionInfo, RequestError> {
        self.ask(Query::SessionInfo, Level::Local, pick!(Answer::Session(session) => session)).await
    }

    /// Returns the node's view of the cluster as JSON. This call also works without a quorum.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn cluster_status(&self) -> Result<Bytes, RequestError> {
        let query = Query::ClusterStatus;
        self.ask(query, Level::Stale, pick!(Answer::ClusterStatus { json } => json)).await
    }

    /// Allows or forbids anonymous sessions throughout the cluster. By default, anonymous sessions can only read.
    /// Requires the permission `MODIFY_SECURITY`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn set_anonymous(&self, allowed: bool) -> Result<(), RequestError> {
        self.configure(Query::SetAnonymous(allowed)).await
    }

    /// Changes the password of an existing principal throughout the cluster. Its sessions stay open.
    /// Requires the permission `MODIFY_SECURITY`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn set_password(&self, principal: &str, password: &str) -> Result<(), RequestError> {
        let (principal, password) = (principal.to_owned(), password.to_owned());
        self.configure(Query::SetPassword(NewPassword { principal, password })).await
    }

    /// Removes a member from the cluster, even if it is unreachable. The member's clients and, if it is the leader, the
    /// leadership move to other members, and its process exits. The call returns once the change is recorded, and
    /// [`cluster_status`](Self::cluster_status) shows when the removal is complete. Requires the permission
    /// `CONTROL_SERVER`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn remove_member(&self, name: &str) -> Result<(), RequestError> {
        self.configure(Query::RemoveMember(name.to_owned())).await
    }

    /// Transfers the leadership to the member named `to`, or to any other member if `to` is `None`. Requires the
    /// permission `CONTROL_SERVER`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<(), RequestError> {
        self.configure(Query::TransferLeadership(to.map(str::to_owned))).await
    }

    /// Drains a member, which moves its clients and, if it is the leader, the leadership to other members. The member
    /// still replicates and votes, and it serves clients again after a restart. The call returns once the drain has
    /// begun, and [`cluster_status`](Self::cluster_status) shows the member as `drained`. Requires the permission
    /// `CONTROL_SERVER`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `MemberNeeded` (513) if no other member
    /// serves clients.
    pub async fn drain_member(&self, name: &str) -> Result<(), RequestError> {
        self.configure(Query::DrainMember(name.to_owned())).await
    }

    /// Has the member named `node`, or all members if `node` is `None`, write a snapshot, and waits up to five minutes for
    /// them. Each snapshot includes every change for which this session has received a reply. A member whose newest
    /// snapshot is up to date writes no other. Requires the permission `CONTROL_SERVER`.
    ///
    /// The result has one entry per member, sorted by name. If a member is unreachable or does not finish in time, its
    /// entry has `failure` set.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn take_snapshots(
        &self,
        node: Option<&str>,
    ) -> Result<Vec<MemberSnapshot>, RequestError> {
        let query = Query::TakeSnapshots(node.map(str::to_owned));
        let options = ReadOptions { level: Level::Stale, deadline: Some(SNAPSHOT_PATIENCE) };
        self.ask(query, options, pick!(Answer::Snapshots { nodes } => nodes)).await
    }

    /// Reports what the feature level `level` would refuse or change in this cluster, as the JSON text that
    /// `quorate cluster upgrade-check --json` prints. With `None`, it checks the newest level that the node supports. Requires
    /// the permission `CONTROL_SERVER`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn upgrade_check(&self, level: Option<u8>) -> Result<String, RequestError> {
        let options = ReadOptions { level: Level::Local, deadline: Some(SNAPSHOT_PATIENCE) };
        let pick = pick!(Answer::UpgradeCheck { json } => json);
        let json = self.ask(Query::UpgradeCheck(level), options, pick).await?;
        Ok(String::from_utf8_lossy(&json).into_owned())
    }

    /// Lists the principals that use the most of each shared resource, as a JSON array of the objects that
    /// `quorate sessions usage --json` prints. Requires the permission `VIEW_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn usage(&self) -> Result<String, RequestError> {
        let json =
            self.ask(Query::Usage, Level::Local, pick!(Answer::Usage { json } => json)).await?;
        Ok(String::from_utf8_lossy(&json).into_owned())
    }

    /// Explains what a session's selections match and what it may read, as JSON text. The text is `null` if there is no such
    /// session. Requires the permission `VIEW_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn explain_session(&self, session: crate::SessionId) -> Result<String, RequestError> {
        let question = quorate_protocol::read::SessionQuestion { session, topic: None };
        let pick = pick!(Answer::SessionExplained { json } => json);
        let json = self.ask(Query::ExplainSession(question), Level::Local, pick).await?;
        Ok(String::from_utf8_lossy(&json).into_owned())
    }

    /// Returns the counters and the last refusal of a session's connection, as one JSON text for each member. The text of a
    /// member that did not answer is empty. Requires the permission `VIEW_SESSION`.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn session_activity(
        &self,
        session: crate::SessionId,
    ) -> Result<Vec<String>, RequestError> {
        let pick = pick!(Answer::Metrics { nodes } => nodes);
        let nodes = self.ask(Query::SessionActivity(session), Level::Local, pick).await?;
        Ok(nodes.into_iter().map(|node| node.text).collect())
    }

    /// Asks the leader to upload a snapshot to the continuous backup. The cluster's status shows when it has done so.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the session lacks `CONTROL_SERVER`.
    pub async fn upload_snapshot(&self) -> Result<(), RequestError> {
        self.configure(Query::UploadSnapshot).await
    }

    /// Makes the cluster forget which store has its continuous backup. Nothing is deleted from the store.
    ///
    /// # Errors
    /// As [`upload_snapshot`](Self::upload_snapshot).
    pub async fn forget_backup(&self) -> Result<(), RequestError> {
        self.configure(Query::ForgetBackup).await
    }

    async fn configure(&self, query: Query) -> Result<(), RequestError> {
        self.ask(query, Level::Local, pick!(Answer::Configured => ())).await
    }

    /// Reads, and returns the value that `pick` takes out of the answer. An answer of another kind is
    /// [`RequestError::Mismatched`].
    pub(crate) fn ask<T>(
        &self,
        query: Query,
        options: impl Into<ReadOptions>,
        pick: fn(Answer) -> Option<T>,
    ) -> impl Future<Output = Result<T, RequestError>> {
        // An `async fn` would keep a second copy of the query in every caller's future.
        let reply = self.read(query, options.into());
        reply.map(move |reply| pick(reply?.answer).ok_or(RequestError::Mismatched))
    }

    /// Reads a list page by page. `query` asks for the page after a key.
    async fn all_pages<T>(
        &self,
        query: fn(Option<String>) -> Query,
        pick: fn(Answer) -> Option<Page<T>>,
    ) -> Result<Vec<T>, RequestError> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let (items, next) = self.ask(query(after), Level::Local, pick).await?;
            all.extend(items);
            if next.is_none() {
                return Ok(all);
            }
            after = next;
        }
    }

    /// Sends a read until it is answered with anything but a transient refusal.
    pub(crate) fn read(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> impl Future<Output = Result<ReadReply, RequestError>> {
        self.read_at_least(query, options, Index::default())
    }

    async fn read_at_least(
        &self,
        query: Query,
        options: ReadOptions,
        index: Index,
    ) -> Result<ReadReply, RequestError> {
        let shared = self.shared();
        let patience = options.deadline.unwrap_or(shared.config.patience.request);
        let deadline_ms = u32::try_from(patience.as_millis()).ok();
        let mut refused = None;
        let tries = async {
            loop {
                let read = Read {
                    level: options.level,
                    at_least: Some(self.seen().max(index)),
                    deadline_ms,
                    query: query.clone(),
                };
                let reply = self.read_once(read).await?;
                let Some((error, retry)) = read_refusal(&reply.answer) else { return Ok(reply) };
                let Some(retry) = retry else { return Err(error) };
                refused = Some(error);
                tokio::time::sleep(retry.clamp(Duration::from_millis(1), RETRY_MAX)).await;
            }
        };
        match tokio::time::timeout(patience, tries).await {
            Ok(result) => result,
            Err(_) => Err(refused.unwrap_or(RequestError::ReadTimedOut)),
        }
    }

    /// Sends a read without retrying a refusal. After a lost connection it is sent again.
    pub(crate) async fn read_once(&self, read: Read) -> Result<ReadReply, RequestError> {
        let shared = self.shared();
        let _place = shared.reads.acquire().await.map_err(|_| shared.over())?;
        self.read_in_place(read, self.shared().clock.now()).await
    }

    /// As [`read_once`](Self::read_once), for a caller that holds a place.
    pub(crate) async fn read_in_place(
        &self,
        read: Read,
        now: Instant,
    ) -> Result<ReadReply, RequestError> {
        let shared = self.shared();
        let (sender, answer) = oneshot::channel();
        let correlation = shared.outbox().read(read, sender, now)?;
        shared.to_send.notify_one();
        // Removes the read when the caller stops waiting.
        let waiting = Waiting { shared, correlation };
        let answer = answer.await;
        // The outbox has removed the read to answer it.
        std::mem::forget(waiting);
        answer.unwrap_or_else(|_| Err(shared.over()))
    }
}

/// The topics of a reply.
pub(super) fn fetched(reply: ReadReply) -> Result<Fetched, RequestError> {
    let freshness = freshness(&reply);
    let Answer::Rows { rows, more } = reply.answer else {
        return Err(RequestError::Mismatched);
    };
    let mut topics = Vec::with_capacity(rows.len());
    for row in rows {
        topics.push(FetchedTopic {
            path: TopicPath::parse(&row.path).map_err(|_| RequestError::Mismatched)?,
            topic: row.topic,
            topic_type: TopicType::from_code(row.specification.topic_type),
            properties: row.specification.properties,
            value: row.value,
            version: row.version,
            size: row.size,
            is_derived: row.derived == Some(true),
            headers: Headers::from_bytes(row.headers.as_deref().unwrap_or_default())
                .map_err(|_| RequestError::Mismatched)?,
        });
    }
    Ok(Fetched { topics, more, freshness })
}

struct Waiting<'a> {
    shared: &'a Shared,
    correlation: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.shared.outbox().forget_read(self.correlation);
    }
}

fn freshness(reply: &ReadReply) -> Freshness {
    let age = Duration::from_millis(reply.age_ms);
    Freshness { index: reply.index, age, stale: reply.stale }
}
