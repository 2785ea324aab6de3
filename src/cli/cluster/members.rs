//! `quorate cluster remove | replace | transfer`: who belongs to the cluster, and who leads it.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use quorate_client::{Client, ErrorCode, SessionlessReadError, SessionlessReader};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use super::super::failure::Failure;
use super::super::output;
use super::super::profile::unseen;

/// How often the status is asked for until every voter has answered.
const STATUS_TRIES: usize = 3;
/// Interval at which the progress of a change is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a removal may take until every step of it is done.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(60);

/// How a removal is asked for.
#[derive(Debug, clap::Args)]
pub(super) struct Removal {
    /// The member's name.
    name: String,
    /// Only preview the change. The preview compares the cluster before and after: its voters, its quorum, and how many
    /// voters may fail.
    #[arg(long)]
    dry_run: bool,
    /// Record the removal even if the remaining members have no quorum. The removal takes effect once they have a
    /// quorum.
    #[arg(long)]
    force: bool,
}

/// Voters, and how many of them may fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Quorum {
    voters: usize,
    live: usize,
    /// What `cluster.quorum` wants; less than a majority without it.
    wanted: usize,
}

impl Quorum {
    fn needed(self) -> usize {
        (self.voters / 2 + 1).max(self.wanted.min(self.voters))
    }

    /// How many of the live ones may fail.
    fn spare(self) -> usize {
        self.live.saturating_sub(self.needed())
    }

    fn has_it(self) -> bool {
        self.live >= self.needed()
    }

    fn text(self) -> String {
        let Self { voters, live, .. } = self;
        let (needed, spare) = (self.needed(), self.spare());
        format!("{voters} voters, {live} live, quorum {needed}, {spare} may fail")
    }

    fn json(self) -> Value {
        let Self { voters, live, .. } = self;
        json!({ "voters": voters, "live": live, "needed": self.needed(), "may_fail": self.spare() })
    }
}

/// What a removal changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Plan {
    before: Quorum,
    after: Quorum,
}

impl Plan {
    /// The removal of a member from a cluster with this status; `None` if there is no such member.
    fn of(status: &Value, name: &str) -> Option<Self> {
        let text = |node: &Value, key: &str| node.get(key)?.as_str().map(str::to_owned);
        let nodes = status.get("nodes")?.as_array()?;
        nodes.iter().find(|node| text(node, "name").as_deref() == Some(name))?;
        let quorum = |key: &str| status.get("quorum")?.get(key)?.as_u64();
        let wanted = quorum("needed").zip(quorum("voters"));
        let wanted = wanted.filter(|(needed, voters)| *needed > voters / 2 + 1);
        let wanted = wanted.map_or(0, |(needed, _)| needed as usize);
        let count = |roles: &[&str], without: Option<&str>| {
            let voters = nodes.iter().filter(|node| {
                let counts = text(node, "membership").is_some_and(|role| roles.contains(&&*role));
                counts && text(node, "name").as_deref() != without
            });
            let (live, away): (Vec<_>, Vec<_>) =
                voters.partition(|node| text(node, "state").is_some());
            Quorum { voters: live.len() + away.len(), live: live.len(), wanted }
        };
        // Those that are leaving still count now, and not afterwards.
        let before = count(&["voter", "leaving"], None);
        Some(Self { before, after: count(&["voter"], Some(name)) })
    }

    /// Why the removal is refused without `--force`.
    fn refusal(self, name: &str) -> Option<String> {
        (self.before.has_it() && !self.after.has_it()).then(|| {
            let (live, needed) = (self.after.live, self.after.needed());
            format!(
                "without {name} the cluster has no quorum: {live} of the other {} voters are live, \
                 {needed} are needed; start them first, or repeat with --force",
                self.after.voters
            )
        })
    }
}

/// The way to the cluster.
#[derive(Clone, Copy)]
pub(super) enum Access<'a> {
    Session(&'a Client),
    /// A cluster that waits for its feature level opens no session.
    Sessionless(&'a SessionlessReader),
}

impl Access<'_> {
    async fn status(self) -> anyhow::Result<Value> {
        let status = match self {
            Self::Session(client) => client.cluster_status().await?,
            Self::Sessionless(reader) => reader.cluster_status().await.map_err(unseen)?,
        };
        serde_json::from_slice(&status).context("the node's status is not valid JSON")
    }

    async fn remove(self, name: &str) -> anyhow::Result<()> {
        match self {
            Self::Session(client) => Ok(client.remove_member(name).await?),
            Self::Sessionless(reader) => remove_without_session(reader, name).await.map_err(unseen),
        }
    }

    /// Whether the cluster is known to have a feature level that is too low to serve, and no node of an older release that does.
    pub(super) async fn is_held(self) -> bool {
        let Ok(status) = self.status().await else { return false };
        let level = status.get("feature_level").and_then(Value::as_u64);
        let mut nodes = status.get("nodes").and_then(Value::as_array).into_iter().flatten();
        level.is_some_and(|level| level < FeatureLevel::SERVED.0.into())
            && !nodes.any(|node| node.get("state").and_then(Value::as_str) == Some("ready"))
    }
}

/// A request without a session has a short deadline, which a busy cluster can miss although it carries the request out.
async fn remove_without_session(
    reader: &SessionlessReader,
    name: &str,
) -> Result<(), SessionlessReadError> {
    let clock = Clock::system();
    let started = clock.now();
    loop {
        let result = reader.remove_member(name).await;
        let Err(SessionlessReadError::Request(error)) = &result else { return result };
        match error.code() {
            Some(ErrorCode::Deadline) if clock.since(started) < REMOVAL_PATIENCE => {}
            Some(ErrorCode::NoSuchMember) => return Ok(()),
            _ => return result,
        }
    }
}

/// Removes a member; with `replace`, waits until another node has joined under its name.
pub(super) async fn remove(
    cluster: Access<'_>,
    removal: &Removal,
    replace: bool,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let Removal { name, dry_run, force } = removal;
    let (status, plan) = plan_of(cluster, name).await?;
    if !json {
        output::line(format!("now      {}", plan.before.text()));
        output::line(format!("without  {}", plan.after.text()));
    }
    if let Some(refusal) = plan.refusal(name).filter(|_| !force) {
        return Err(anyhow::anyhow!(refusal));
    }
    if !dry_run {
        cluster.remove(name).await?;
        wait_until_gone(cluster, name, id_of(&status, name), replace).await?;
    }
    if json {
        let (before, after) = (plan.before.json(), plan.after.json());
        output::json(&json!({ "name": name, "before": before, "after": after, "done": !dry_run }));
    } else if !dry_run {
        let what =
            if replace { "is replaced, and votes once it has caught up" } else { "is removed" };
        output::line(format!("{name} {what}"));
    }
    Ok(ExitCode::DONE)
}

/// What the removal of `name` changes, and the status that says so. A node that answers late looks as
/// if it were away: then the status is asked for again.
async fn plan_of(cluster: Access<'_>, name: &str) -> anyhow::Result<(Value, Plan)> {
    let mut tries = 0;
    loop {
        let status = cluster.status().await?;
        let plan = Plan::of(&status, name);
        let plan =
            plan.ok_or_else(|| Failure::usage(format!("the cluster has no member {name}")))?;
        tries += 1;
        if plan.before.live == plan.before.voters || tries == STATUS_TRIES {
            return Ok((status, plan));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the member `former` is removed and, with `replace`, another has its name.
async fn wait_until_gone(
    cluster: Access<'_>,
    name: &str,
    former: Option<String>,
    replace: bool,
) -> anyhow::Result<()> {
    let (clock, mut is_noted) = (Clock::system(), false);
    let started = clock.now();
    loop {
        let id = id_of(&cluster.status().await?, name);
        if id != former && (id.is_some() || !replace) {
            return Ok(());
        }
        if !replace && clock.since(started) >= REMOVAL_PATIENCE {
            return Err(anyhow::anyhow!(
                "{name} is still being removed; `quorate cluster status` shows when it is gone"
            ));
        }
        if replace && id.is_none() && !std::mem::replace(&mut is_noted, true) {
            output::note(format!(
                "{name} is removed; waiting for a node of that name with an empty data directory"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn id_of(status: &Value, name: &str) -> Option<String> {
    let nodes = status.get("nodes")?.as_array()?;
    let node = nodes.iter().find(|node| node.get("name").and_then(Value::as_str) == Some(name))?;
    node.get("id")?.as_str().map(str::to_owned)
}

/// Lets another member lead.
pub(super) async fn transfer(client: &Client, to: Option<&str>) -> anyhow::Result<ExitCode> {
    client.transfer_leadership(to).await?;
    let status = Access::Session(client).status().await?;
    let leader = status.get("leader").and_then(Value::as_str).unwrap_or("another member");
    output::line(format!("{leader} leads"));
    Ok(ExitCode::DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_that_ends_the_quorum_needs_force() {
        let node = |name: &str, membership: &str, state: Option<&str>| json!({ "name": name, "membership": membership, "state": state, "id": name });
        let (up, away) = (Some("ready"), None);
        let status = json!({ "nodes": [
            node("n1", "voter", up), node("n2", "voter", up), node("n3", "voter", away),
            node("n4", "replica", up),
        ]});
        let plan = Plan::of(&status, "n2").unwrap();
        assert_eq!(plan.before, Quorum { voters: 3, live: 2, wanted: 0 });
        assert_eq!(plan.after, Quorum { voters: 2, live: 1, wanted: 0 });
        assert!(plan.refusal("n2").unwrap().starts_with("without n2 the cluster has no quorum"));
        let plan = Plan::of(&status, "n3").unwrap();
        let both = Quorum { voters: 2, live: 2, wanted: 0 };
        assert_eq!((plan.after, plan.refusal("n3")), (both, None));
        assert_eq!(plan.before.text(), "3 voters, 2 live, quorum 2, 0 may fail");
        let plan = Plan::of(&status, "n4").unwrap();
        assert_eq!(plan.before, plan.after, "a replica does not count");
        assert_eq!(Plan::of(&status, "n5"), None);
        let mut wants_all = status.clone();
        wants_all["quorum"] = json!({ "voters": 3, "needed": 3, "live": 2 });
        let plan = Plan::of(&wants_all, "n3").unwrap();
        assert_eq!((plan.before.needed(), plan.after.needed()), (3, 2));
        assert_eq!(id_of(&status, "n4").as_deref(), Some("n4"));
    }
}
