//! The checked options of a queue.

use smol_str::SmolStr;

use super::pattern::Pattern;
use super::{DELAY_MS_MAX, QueueOptions};
use crate::hash::digest;
use crate::limits::PATH_BYTES_MAX;
use crate::security::permission::GlobalPermission;
use crate::security::rights::Rights;
use crate::security::store::SecurityStore;
use crate::selector::Selector;

const NAME_BYTES_MAX: usize = 64;
const LEASE_MS_MIN: u64 = 1_000;
/// With this limit, the list of all queues fits into one reply.
const WORKERS_BYTES_MAX: usize = 1_024;

/// The name and the options of a queue.
#[derive(Debug, Clone)]
pub struct Definition {
    pub(super) name: SmolStr,
    pub(super) options: QueueOptions,
    pub(super) selector: Selector,
    pub(super) pattern: Pattern,
    pub(super) digest: u64,
}

impl Definition {
    /// Checks a name, which is also a part of URLs, MQTT filters and file names.
    ///
    /// # Errors
    /// The rule for names.
    pub fn check_name(name: &str) -> Result<(), &'static str> {
        let is_plain =
            name.bytes().all(|it| it.is_ascii_alphanumeric() || matches!(it, b'-' | b'_'));
        let is_legal = is_plain && (1..=NAME_BYTES_MAX).contains(&name.len());
        is_legal
            .then_some(())
            .ok_or("the name of a queue must have 1 to 64 letters, digits, hyphens or underscores")
    }

    /// Checks the options.
    ///
    /// # Errors
    /// The rule that they break.
    pub fn new(name: &str, options: QueueOptions) -> Result<Self, &'static str> {
        const SELECTOR_RULE: &str = "each segment of the selector must be a literal or .*, as in ?orders// or ?shops/.*/orders/";
        Self::check_name(name)?;
        if !(LEASE_MS_MIN..=DELAY_MS_MAX).contains(&options.lease_ms) {
            return Err("the lease must be between 1 second and 30 days");
        }
        if options.attempts == 0 || options.max_jobs == 0 || options.max_bytes == 0 {
            return Err("the attempts and the limits of jobs and bytes must be at least 1");
        }
        if options.workers.iter().map(|role| role.len() + 1).sum::<usize>() > WORKERS_BYTES_MAX {
            return Err(
                "the roles of the workers can have 1,024 bytes in total; let other roles include one role",
            );
        }
        // This keeps expressions that are slow to compile from the parser.
        let unescaped = options.selector.replace(r"\.", "");
        if options.selector.len() > PATH_BYTES_MAX || unescaped.contains(['{', '(', '[', '\\']) {
            return Err(SELECTOR_RULE);
        }
        let selector = Selector::parse(&options.selector).map_err(|_| SELECTOR_RULE)?;
        let pattern = Pattern::of(&selector).ok_or(SELECTOR_RULE)?;
        let digest = digest(&minicbor::to_vec((name, &options)).unwrap_or_default());
        Ok(Self { name: name.into(), options, selector, pattern, digest })
    }

    /// Whether a selector matches all paths of the queue.
    #[must_use]
    pub fn is_covered_by(&self, selector: &Selector) -> bool {
        Pattern::of(selector).is_some_and(|it| it.covers(&self.pattern))
    }

    /// Whether a session may take and read the jobs. With `MODIFY_SECURITY`, it could give itself one of the roles.
    #[must_use]
    pub fn admits(&self, store: &SecurityStore, roles: &[String], rights: &Rights) -> bool {
        rights.may_globally(GlobalPermission::ModifySecurity) || {
            let roles = store.closure(roles);
            self.options.workers.iter().any(|role| roles.contains(role.as_str()))
        }
    }
}
