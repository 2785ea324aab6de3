//! Removal policies: when a topic is removed without a request, and which others with it.
//!
//! ```text
//! policy     = "when" conditions [ "remove" quoted selector ]
//! conditions = condition { ("and" | "or") condition }, with parentheses; "and" binds tighter
//! condition  = "time" "after" ( milliseconds since 1970 | quoted date as in an e-mail )
//!            | "subscriptions" "<" number "for" period [ "after" period ]
//!            | "no" "updates" "for" period [ "after" period ]
//!            | "no" "session" "has" quoted session filter [ "for" period ] [ "after" period ]
//!            | "this" "session" "closes"
//! period     = digits ( "s" | "m" | "h" | "d" )
//! ```
//!
//! `for`: the condition has held for so long without a break. `after`: the topic is at least so old. Periods are of
//! log time, which does not advance while the whole cluster is stopped. "local" is accepted before `subscriptions`
//! and `session`, and changes nothing.
//!
//! The leader looks at the policies about once a second; what a condition was between two looks is not known. Commands
//! record since when conditions hold, and remove the topics. Each removal checks the policy again.

mod parse;

use crate::selector::Selector;
use crate::session::filter::SessionFilter;

pub use parse::RemovalPolicyError;

/// A removal policy.
#[derive(Debug, Clone)]
pub struct RemovalPolicy {
    conditions: Vec<Condition>,
    formula: Formula,
    /// What is removed; none: the topic itself.
    target: Option<Selector>,
}

/// A fuzz target: the text of a removal policy.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_removal_policy(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match RemovalPolicy::parse(text) {
        Ok(policy) => {
            let conditions = policy.condition_count();
            assert!((1..=crate::limits::REMOVAL_CONDITIONS_MAX).contains(&conditions));
            assert_eq!(policy.initially(7).len(), conditions);
            // Every condition has a place in the formula.
            let holds = |value| policy.formula.is_met(&|_| value);
            assert!(holds(true) && !holds(false));
            let other = RemovalPolicy::parse(&format!(" {text} ")).expect("spaces change nothing");
            assert_eq!(other.condition_count(), conditions);
        }
        Err(error) => assert!(text.is_char_boundary(error.at), "the place is in the text"),
    }
}

/// One condition and its periods.
#[derive(Debug, Clone)]
pub struct Condition {
    /// The fact that must hold.
    pub kind: ConditionKind,
    /// The period after `for`; zero without one.
    pub lasts_ms: u64,
    /// The period after `after`; zero without one.
    pub after_ms: u64,
}

/// The fact that a condition is about.
#[derive(Debug, Clone)]
pub enum ConditionKind {
    /// The wall clock is past this time.
    TimeAfter(u64),
    /// Fewer sessions than this are subscribed to the topic.
    SubscriptionsBelow(u32),
    /// The topic was not updated since the last note.
    NoUpdates,
    /// No session matches.
    NoSession {
        /// The filter as written.
        text: String,
        /// The parsed filter.
        filter: SessionFilter,
    },
    /// The sessions that have added the topic have ended.
    OwnSessionsClosed,
}

/// How conditions are combined.
#[derive(Debug, Clone)]
enum Formula {
    Condition(usize),
    Every(Vec<Self>),
    Any(Vec<Self>),
}

impl RemovalPolicy {
    /// How many conditions it has.
    #[must_use]
    pub fn condition_count(&self) -> usize {
        self.conditions.len()
    }

    /// Its conditions, in the order of the text.
    #[must_use]
    pub fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    /// Whether the policy is met. `is_met` answers for the condition at a place.
    #[must_use]
    pub fn is_met(&self, is_met: &dyn Fn(usize) -> bool) -> bool {
        self.formula.is_met(is_met)
    }

    /// Whether it says `this session closes`.
    #[must_use]
    pub fn depends_on_own_sessions(&self) -> bool {
        let mut kinds = self.conditions.iter().map(|condition| &condition.kind);
        kinds.any(|kind| matches!(kind, ConditionKind::OwnSessionsClosed))
    }

    /// The filters of its conditions about sessions.
    pub fn session_filters(&self) -> impl Iterator<Item = &SessionFilter> {
        self.conditions.iter().filter_map(|condition| match &condition.kind {
            ConditionKind::NoSession { filter, .. } => Some(filter),
            _ => None,
        })
    }

    /// What is removed; none: the topic itself.
    #[must_use]
    pub fn target(&self) -> Option<&Selector> {
        self.target.as_ref()
    }
}

impl Formula {
    fn is_met(&self, is_met: &dyn Fn(usize) -> bool) -> bool {
        match self {
            Self::Condition(at) => is_met(*at),
            Self::Every(parts) => parts.iter().all(|part| part.is_met(is_met)),
            Self::Any(parts) => parts.iter().any(|part| part.is_met(is_met)),
        }
    }
}
