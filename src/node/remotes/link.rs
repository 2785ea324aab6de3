//! One link: a client of the other cluster, whose events are written into the log of this one.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Semaphore;

use super::PATIENCE;
use super::copier::{Copier, IGNORED_MAX, SKIPPED, StartOver, Step, Taken};
use super::credentials;
use crate::files::with_causes;
use quorate_client::{
    Client, ClientConfig, ConnectFailed, ConnectionState, Event, EventStream, Fetch, PathBound,
    ReadLevel, RequestError, StartFrom,
};
use quorate_domain::command::{ApplyRemote, Command};
use quorate_domain::id::{Index, Position};
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::tree::remotes::{Remote, RemoteDefinition};
use quorate_domain::topic::value::ValueError;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::remotes::{Link, LinkState};
use quorate_replication::Replication;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// How long a link waits before it connects again, doubled with each attempt that leads to nothing.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The longest of these pauses.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The longest after errors that somebody has to remove. The other cluster counts wrong passwords.
const FAILED_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Between two looks at the files with the credentials: a change may have removed the error, and ends the pause.
const FILES_INTERVAL: Duration = Duration::from_secs(1);
/// Characters of an error that are kept and logged: the other cluster may have written them.
const ERROR_CHARS_MAX: usize = 512;

/// One link to a remote server.
pub(super) struct RemoteLink {
    pub(super) replication: Replication,
    pub(super) definition: Arc<RemoteDefinition>,
    /// The command that has put the definition.
    pub(super) put: Index,
    /// The node's directory.
    pub(super) dir: PathBuf,
    pub(super) supervisor: Supervisor,
    pub(super) clock: Clock,
    /// Permits to propose steps, for all links together.
    pub(super) permits: Arc<Semaphore>,
}

/// Why a session of the link is over.
#[derive(Debug, thiserror::Error)]
enum Trouble {
    /// It is tried again soon.
    #[error("{0}")]
    Passing(String),
    /// Somebody has to do something.
    #[error("{0}")]
    Lasting(String),
    /// The next session begins with the present topics.
    #[error(transparent)]
    StartOver(#[from] StartOver),
    /// The next attempt frees what it can, and then begins with the present topics. A session that continued at the
    /// position would repeat the refused step, even if the other cluster has removed its topics since.
    #[error("a step was refused: {}", Rejection::StateLimit)]
    NoRoom,
}

impl From<RequestError> for Trouble {
    fn from(error: RequestError) -> Self {
        match error.code() {
            Some(code) if !code.is_transient() => Self::Lasting(error.to_string()),
            _ => Self::Passing(error.to_string()),
        }
    }
}

impl Trouble {
    /// Its text, at most [`ERROR_CHARS_MAX`] characters.
    fn text(&self) -> String {
        self.to_string().chars().take(ERROR_CHARS_MAX).collect()
    }
}

/// The steps of a link that this node has proposed.
struct Progress {
    /// The number of the next one.
    next: u64,
    /// The copies have been the topics of the other cluster since the session began.
    is_complete: bool,
}

impl RemoteLink {
    /// Runs until it is aborted.
    pub(super) async fn run(self) {
        let mut pause = RETRY_PAUSE;
        let mut logged = String::new();
        let mut lacks_room = false;
        self.note(LinkState::Idle, None);
        loop {
            let mut progress = Progress { next: 0, is_complete: false };
            let files = self.last_changes().await;
            let Err(trouble) = Box::pin(self.follow(lacks_room, &mut progress)).await;
            lacks_room = matches!(trouble, Trouble::NoRoom);
            if progress.is_complete {
                (pause, logged) = (RETRY_PAUSE, String::new());
            }
            let error = trouble.text();
            if logged != error {
                tracing::warn!(
                    event = event::REMOTE_FAILS,
                    remote = %self.definition.name,
                    error,
                    "the link to a remote server fails"
                );
                logged.clone_from(&error);
            }
            let is_lasting = lacks_room || matches!(trouble, Trouble::Lasting(_));
            let state = if is_lasting { LinkState::Failed } else { LinkState::Retrying };
            self.note(state, Some(error));
            pause = pause.min(if is_lasting { FAILED_PAUSE_MAX } else { RETRY_PAUSE_MAX });
            let changed = async {
                while self.last_changes().await == files {
                    tokio::time::sleep(FILES_INTERVAL).await;
                }
            };
            let _changed_or_not = tokio::time::timeout(pause, changed).await;
            pause *= 2;
        }
    }

    /// When the files with the credentials were changed last; none: that cannot be found out now.
    async fn last_changes(&self) -> Option<[Option<(i64, i64)>; 2]> {
        let (dir, definition) = (self.dir.clone(), Arc::clone(&self.definition));
        let looking = move || credentials::last_changes(&dir, &definition);
        self.supervisor.blocking("remote credentials", looking).await.ok()
    }

    /// Records what the link does, for those who list the remote servers.
    fn note(&self, state: LinkState, error: Option<String>) {
        let links = self.replication.remote_links();
        let before = links.get(&self.definition.name);
        let since_ms = match &before {
            Some(before) if before.state == state => before.since_ms,
            _ => self.clock.wall_ms(),
        };
        let error = error.or_else(|| before.map(|before| before.error)).unwrap_or_default();
        links.set(&self.definition.name, Link { state, since_ms, error });
    }

    /// Shows the topics that a connected link does not copy as its error, for as long as there are any.
    fn note_skipped(&self, copier: &Copier) {
        let link = self.replication.remote_links().get(&self.definition.name);
        let Some(link) = link.filter(|link| link.state == LinkState::Connected) else { return };
        match copier.skipped() {
            Some(text) => self.note(link.state, Some(Trouble::Lasting(text).text())),
            None if link.error.starts_with(SKIPPED) => self.note(link.state, Some(String::new())),
            None => {}
        }
    }

    /// The remote server as it is in the state of this node.
    fn remote(&self) -> Result<Remote, Trouble> {
        let view = self.replication.view();
        let remote = view.topics().remotes().get(&self.definition.name);
        let remote = remote.filter(|remote| remote.put == self.put && !remote.is_leaving);
        let is_gone = || Trouble::Passing("its definition has changed".to_owned());
        remote.cloned().ok_or_else(is_gone)
    }

    /// Copies what happens in one session. `lacks_room`: the last one has ended at the state limit.
    async fn follow(
        &self,
        lacks_room: bool,
        progress: &mut Progress,
    ) -> Result<Infallible, Trouble> {
        let (dir, definition) = (self.dir.clone(), Arc::clone(&self.definition));
        let reading = move || credentials::configuration(&dir, &definition);
        let config = self.supervisor.blocking("remote credentials", reading).await;
        let mut config = config
            .map_err(|lost| Trouble::Passing(lost.to_string()))?
            .map_err(|error| Trouble::Lasting(with_causes(&error)))?;
        let mut remote = self.begin().await?;
        progress.next = remote.steps;
        if lacks_room {
            let client = self.connect(config.clone(), progress).await?;
            let made = self.make_room(&client, progress).await;
            client.close().await;
            made?;
            remote.position = None;
        }
        config.from = remote
            .position
            .map(|at| StartFrom { lineage: Some(at.lineage), position: at.position });
        let client = self.connect(config, progress).await?;
        let Err(trouble) = self.copy(&client, &remote, progress).await;
        client.close().await;
        if let Trouble::StartOver(_) = &trouble {
            self.forget_position(progress).await?;
        }
        Err(trouble)
    }

    /// Opens a session in the other cluster.
    async fn connect(
        &self,
        config: ClientConfig,
        progress: &mut Progress,
    ) -> Result<Client, Trouble> {
        match Box::pin(Client::connect(config)).await {
            Ok(client) => Ok(client),
            // The other cluster was restored to an older state.
            Err(ConnectFailed::Refused { code: ErrorCode::BeyondEnd, .. }) => {
                self.forget_position(progress).await?;
                Err(StartOver::Reset.into())
            }
            Err(error @ (ConnectFailed::TimedOut { .. } | ConnectFailed::Bind(_))) => {
                Err(Trouble::Passing(with_causes(&error)))
            }
            Err(error) => Err(Trouble::Lasting(with_causes(&error))),
        }
    }

    /// Compares the copies with the present topics of the other cluster, and applies only the differences that free memory.
    /// The remaining differences all take memory, so they fit in any order if the present topics fit.
    async fn make_room(&self, client: &Client, progress: &mut Progress) -> Result<(), Trouble> {
        let mut events = client.subscribe(&self.definition.selector).await?;
        self.forget_position(progress).await?;
        let mut copier = Copier::new(self.definition.branch.clone(), client.lineage(), None);
        loop {
            let event = events.next().await.ok_or_else(|| end_of(&events))?;
            let all_named = self.take(event, &mut events, &mut copier)?;
            let steps = {
                let view = self.replication.view();
                let steps = copier.take_steps().into_iter();
                steps.filter_map(|step| step.shrinking(view.topics())).collect()
            };
            self.apply(steps, progress).await?;
            if all_named.is_some() {
                return self.remove_unnamed(&mut copier, progress).await;
            }
        }
    }

    /// Begins a run of the link. The steps of earlier runs, here or on other nodes, are in the state then, or are never
    /// applied.
    async fn begin(&self) -> Result<Remote, Trouble> {
        // If another node leads now, the link ends soon.
        while !self.replication.is_leader() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let begin = ApplyRemote {
            name: self.definition.name.clone(),
            put: self.put,
            step: ApplyRemote::BEGIN,
            position: None,
            changes: Vec::new(),
        };
        let begun = self.replication.propose(&Command::ApplyRemote(begin), PATIENCE).await;
        let (outcome, index) = begun.map_err(|error| Trouble::Passing(error.to_string()))?;
        let remote = self.remote()?;
        match outcome == Outcome::Done && remote.steps == index.0 {
            true => Ok(remote),
            false => Err(continued_elsewhere()),
        }
    }

    /// Copies the events of a session until it is over.
    async fn copy(
        &self,
        client: &Client,
        remote: &Remote,
        progress: &mut Progress,
    ) -> Result<Infallible, Trouble> {
        let mut events = client.subscribe(&self.definition.selector).await?;
        let mut states = client.states();
        self.connected(&states.borrow_and_update());
        let branch = self.definition.branch.clone();
        let mut copier = Copier::new(branch, client.lineage(), remote.position);
        let mut incomplete = None;
        loop {
            self.note_skipped(&copier);
            let event = tokio::select! {
                event = events.next() => event,
                Ok(()) = states.changed() => {
                    self.connected(&states.borrow_and_update());
                    continue;
                }
            };
            let event = event.ok_or_else(|| end_of(&events))?;
            let all_named = self.take(event, &mut events, &mut copier)?;
            self.apply(copier.take_steps(), progress).await?;
            if let Some(position) = all_named {
                self.remove_unnamed(&mut copier, progress).await?;
                copier.all_copied(position, client.past_end());
                self.apply(copier.take_steps(), progress).await?;
                incomplete = Some(position);
            }
            if let Some(position) = incomplete.take_if(|_| copier.can_copy_missing()) {
                self.copy_missing(client, &mut copier, progress).await?;
                self.complete(position, progress);
            }
        }
    }

    /// Records that a node of the other cluster serves the session, or that none does.
    #[warn(clippy::wildcard_enum_match_arm)]
    fn connected(&self, state: &ConnectionState) {
        match state {
            ConnectionState::Connected { .. } | ConnectionState::Suspended { .. } => {
                self.note(LinkState::Connected, None);
            }
            ConnectionState::Reconnecting => {
                let error = "the node that served the link is gone; the others are tried";
                self.note(LinkState::Retrying, Some(error.to_owned()));
            }
            ConnectionState::Ended(_) => {}
            _ => {}
        }
    }

    /// Takes an event and those that have arrived with it, as many as are applied together. Gives the position if all
    /// topics have been named.
    fn take(
        &self,
        first: Event,
        events: &mut EventStream,
        copier: &mut Copier,
    ) -> Result<Option<Position>, Trouble> {
        let view = self.replication.view();
        let mut next = Some(first);
        while let Some(event) = next.take() {
            match copier.event(event, view.topics())? {
                Taken::Done => {}
                Taken::AllNamed(position) => return Ok(Some(position)),
                Taken::Interrupted => {
                    let text = "the connection was lost, and another session has to continue";
                    return Err(Trouble::Passing(text.to_owned()));
                }
                Taken::Refused { path, error } => self.refused(&path, &error),
            }
            if copier.ignores_more_than(IGNORED_MAX) {
                let text = format!("more than {IGNORED_MAX} selected topics cannot be copied");
                return Err(Trouble::Lasting(text));
            }
            if !copier.is_full() || events.continues_with_initial_value() {
                next = events.try_next();
            }
        }
        copier.no_value_follows(view.topics());
        Ok(None)
    }

    /// Removes the copies of topics that are gone in the other cluster.
    async fn remove_unnamed(
        &self,
        copier: &mut Copier,
        progress: &mut Progress,
    ) -> Result<(), Trouble> {
        let view = self.replication.view();
        let mut from = None;
        loop {
            let next = copier.remove_unnamed(view.topics(), from);
            self.apply(copier.take_steps(), progress).await?;
            if next.is_none() {
                return Ok(());
            }
            from = next;
            tokio::task::yield_now().await;
        }
    }

    /// Copies the topics that the link could not read before: the session is not sent the values that they have.
    async fn copy_missing(
        &self,
        client: &Client,
        copier: &mut Copier,
        progress: &mut Progress,
    ) -> Result<(), Trouble> {
        let mut after = None;
        while let Some(first) = copier.next_missing(after.as_ref()) {
            let fetch = Fetch {
                selector: self.definition.selector.clone(),
                from: Some(PathBound { path: first.to_string(), inclusive: true }),
                values: Some(0),
                properties: true,
                ..Fetch::default()
            };
            let fetched = client.fetch(fetch, ReadLevel::Local).await?;
            after = Some(fetched.topics.last().map_or(first, |last| last.path.clone()));
            for topic in fetched.topics {
                if let Taken::Refused { path, error } = copier.copy_missing(topic) {
                    self.refused(&path, &error);
                }
                if copier.is_full() {
                    self.apply(copier.take_steps(), progress).await?;
                }
            }
            self.apply(copier.take_steps(), progress).await?;
            if !fetched.more {
                break;
            }
        }
        Ok(())
    }

    /// The copies are the topics of the other cluster.
    fn complete(&self, position: Position, progress: &mut Progress) {
        if !std::mem::replace(&mut progress.is_complete, true) {
            tracing::info!(
                event = event::REMOTE_COPIED,
                remote = %self.definition.name,
                %position,
                "the topics of a remote server have been copied, and are followed"
            );
        }
    }

    /// A value is not legal here.
    fn refused(&self, path: &TopicPath, error: &ValueError) {
        tracing::warn!(
            event = event::REMOTE_VALUE_REFUSED,
            remote = %self.definition.name,
            %path,
            %error,
            "a value of a remote server was left out"
        );
    }

    /// The next session begins with the present topics.
    async fn forget_position(&self, progress: &mut Progress) -> Result<(), Trouble> {
        match self.remote()?.position {
            Some(_) => self.apply(vec![Step::default()], progress).await,
            None => Ok(()),
        }
    }

    /// Proposes steps together, and waits until all of them are applied. A step is applied only after the one before it,
    /// and once, so that those whose outcome is not known can be proposed again.
    async fn apply(&self, steps: Vec<Step>, progress: &mut Progress) -> Result<(), Trouble> {
        let mut commands: VecDeque<(u64, Command)> = VecDeque::new();
        for Step { changes, position, .. } in steps {
            let (name, put, step) = (self.definition.name.clone(), self.put, progress.next);
            let apply = ApplyRemote { name, put, step, position, changes };
            commands.push_back((step, Command::ApplyRemote(apply)));
            progress.next += 1;
        }
        while !commands.is_empty() {
            // Never closed, so that this does not fail.
            let permit = self.permits.acquire().await;
            let steps = commands.iter();
            let proposed = steps.map(|(_, step)| self.replication.propose(step, PATIENCE));
            let proposed = join_all(proposed).await;
            drop(permit);
            if proposed.iter().all(|one| matches!(one, Ok((Outcome::Done, _)))) {
                return Ok(());
            }
            for answer in &proposed {
                if let Ok((Outcome::Rejected(reason), _)) = answer
                    && ![Rejection::RemoteMoved, Rejection::Overloaded].contains(reason)
                {
                    return Err(match reason {
                        Rejection::StateLimit => Trouble::NoRoom,
                        _ => Trouble::Lasting(format!("a step was refused: {reason}")),
                    });
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            if self.replication.read_index(PATIENCE).await.is_err() {
                continue;
            }
            let applied = self.remote()?.steps;
            let is_own = |(first, _): &(u64, Command)| (*first..=progress.next).contains(&applied);
            if !commands.front().is_some_and(is_own) {
                return Err(continued_elsewhere());
            }
            commands.retain(|(step, _)| *step >= applied);
        }
        Ok(())
    }
}

/// Why no more events come.
fn end_of(events: &EventStream) -> Trouble {
    let reason = events.ended().map(|ended| ended.to_string());
    Trouble::Passing(reason.unwrap_or_else(|| "the session has ended".to_owned()))
}

fn continued_elsewhere() -> Trouble {
    Trouble::Passing("another node has continued the link meanwhile".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_errors_are_cut() {
        let trouble = Trouble::Passing("é".repeat(ERROR_CHARS_MAX + 1));
        assert_eq!(trouble.text(), "é".repeat(ERROR_CHARS_MAX));
    }
}
