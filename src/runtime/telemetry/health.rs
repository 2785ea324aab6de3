//! The node's health: set by the node, read by load balancers and operators.

use std::fmt;

use tokio::sync::watch;
use tokio::time::Instant;

/// The node's health at a moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The node's state, such as `replaying` or `ready`.
    pub state: &'static str,
    /// Whether the process works at all; if not, it should be restarted.
    pub live: Verdict,
    /// Whether clients are served.
    pub ready: Verdict,
    /// Whether the cluster keeps its quorum if this node stops now.
    pub safe_to_stop: Verdict,
}

/// Yes, or no with a reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Yes.
    Yes,
    /// No, for a reason.
    No {
        /// The reason, for people.
        reason: String,
        /// Since when it is no for this reason; if it is not given, [`Health::set`] fills it in.
        since: Option<Instant>,
    },
}

impl Verdict {
    /// No, for this reason.
    pub fn no(reason: impl Into<String>) -> Self {
        Self::No { reason: reason.into(), since: None }
    }

    /// Fills in `since` if it is missing: from `before` if the reason is the same, otherwise `now`.
    fn date(&mut self, before: &Self, now: Instant) {
        if let Self::No { reason, since: since @ None } = self {
            *since = match before {
                Self::No { reason: old, since } if old == reason => since.or(Some(now)),
                _ => Some(now),
            };
        }
    }

    /// Whether it is a yes.
    #[must_use]
    pub fn is_yes(&self) -> bool {
        matches!(self, Self::Yes)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Yes => formatter.write_str("yes"),
            Self::No { reason, .. } => write!(formatter, "no: {reason}"),
        }
    }
}

/// The node's health, shared by all parts of the process; cheap to clone.
#[derive(Debug, Clone)]
pub struct Health {
    facts: watch::Sender<Facts>,
}

impl Health {
    /// The health of a node that starts now: live, not ready, safe to stop.
    #[must_use]
    pub fn starting(now: Instant) -> Self {
        let facts = Facts {
            state: "starting",
            live: Verdict::Yes,
            ready: Verdict::No { reason: "starting".to_owned(), since: Some(now) },
            safe_to_stop: Verdict::Yes,
        };
        Self { facts: watch::channel(facts).0 }
    }

    /// The health now.
    #[must_use]
    pub fn facts(&self) -> Facts {
        self.facts.borrow().clone()
    }

    /// Changes the health at the time `now`.
    pub fn set(&self, now: Instant, change: impl FnOnce(&mut Facts)) {
        self.facts.send_if_modified(|facts| {
            let before = facts.clone();
            change(facts);
            facts.live.date(&before.live, now);
            facts.ready.date(&before.ready, now);
            facts.safe_to_stop.date(&before.safe_to_stop, now);
            *facts != before
        });
    }

    /// Receives every later change.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Facts> {
        self.facts.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any moment will do")]
    fn health_begins_as_starting_and_sends_changes_only() {
        let start = Instant::now();
        let later = start + Duration::from_secs(5);
        let health = Health::starting(start);
        let mut watch = health.watch();
        assert_eq!(health.facts().ready.to_string(), "no: starting");
        assert!(health.facts().live.is_yes());
        health.set(later, |facts| facts.ready = Verdict::no("starting"));
        assert!(!watch.has_changed().unwrap(), "since the start");
        health.set(later, |facts| facts.ready = Verdict::no("inquorate"));
        let since = Verdict::No { reason: "inquorate".to_owned(), since: Some(later) };
        assert_eq!(watch.borrow_and_update().ready, since);
        health.set(later, |facts| {
            facts.state = "ready";
            facts.ready = Verdict::Yes;
        });
        assert!(watch.has_changed().unwrap());
        assert_eq!(watch.borrow_and_update().state, "ready");
    }
}
