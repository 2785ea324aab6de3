//! A session's interest as a filter of the journal.

use std::sync::{Arc, OnceLock};

use crate::delivery::interest::Interest;
use crate::delivery::journal_cursor::vanished::Reach;
use quorate_domain::id::SessionId;
use quorate_domain::topic::info::TopicInfo;
use quorate_replication::log_state::{Filter, FilterIdentity, Patterns};

/// The journal keeps an interest alive while it shares its answers, so a larger one is not shared.
const SHARED_BYTES_MAX: usize = 64 * 1024;

/// The filter for one interest of one session. Its parts are computed when an index needs them, which a session that is only
/// a few events behind does not.
#[derive(Debug)]
pub(crate) struct SessionFilter {
    session: SessionId,
    interest: Arc<Interest>,
    known: Option<Reach>,
    grouped: OnceLock<Arc<Interest>>,
    patterns: OnceLock<Patterns>,
}

impl SessionFilter {
    pub(crate) fn new(session: SessionId, interest: &Arc<Interest>) -> Self {
        let interest = Arc::clone(interest);
        Self { session, interest, known: None, grouped: OnceLock::new(), patterns: OnceLock::new() }
    }

    /// Also selects the additions and removals of the topics that the client may know from before an early change.
    pub(crate) fn following(self, known: Option<Reach>) -> Self {
        Self { known, ..self }
    }

    pub(crate) fn is_of(&self, interest: &Arc<Interest>) -> bool {
        Arc::ptr_eq(&self.interest, interest)
    }

    fn grouped(&self) -> &Arc<Interest> {
        self.grouped.get_or_init(|| self.interest.grouped())
    }
}

impl Filter for SessionFilter {
    fn session(&self) -> SessionId {
        self.session
    }

    fn patterns(&self) -> &Patterns {
        self.patterns.get_or_init(|| match self.known {
            None => self.grouped().patterns(),
            Some(Reach::Selected) => self.interest.unrestricted().patterns(),
            Some(Reach::Everywhere) => {
                let mut all = Patterns::default();
                all.add_branch("");
                all
            }
        })
    }

    fn wants(&self, topic: &TopicInfo) -> bool {
        self.interest.wants(topic)
    }

    fn follows_other_topics(&self) -> bool {
        self.known.is_some()
            || !self.interest.listeners().is_empty()
            || self.interest.former().is_some()
    }

    fn identity(&self) -> Option<FilterIdentity> {
        let is_small =
            self.interest.former().is_none() && self.grouped().bytes() <= SHARED_BYTES_MAX;
        (is_small && self.known.is_none()).then(|| Arc::clone(self.grouped()) as FilterIdentity)
    }

    fn has_identity(&self, identity: &FilterIdentity) -> bool {
        self.known.is_none() && identity.downcast_ref::<Interest>() == Some(self.grouped())
    }
}
