//! What the rise to the newest feature level will take away, so that an operator can prepare for it.

use std::collections::BTreeSet;

use super::Machine;
use crate::apply::authors::renew_authors;
use crate::legacy::Rules;
use crate::node::feature_level::FeatureLevel;
use crate::security::authorizer::authorize_lock;
use crate::security::identity::Identity;
use crate::security::permission::Safeguards;
use crate::security::rights::KnownRights;
use crate::security::script::{Script, quoted};
use crate::session::locks::WRITER;
use crate::topic::tree::TopicTree;

/// The changes of each kind that are listed.
const LISTED_MAX: usize = 64;

/// One thing that will behave differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComingChange {
    /// For scripts.
    pub kind: &'static str,
    /// The path or name that it concerns.
    pub subject: String,
    /// What changes, and how to keep the intended access.
    pub text: String,
}

impl Machine {
    /// The templates, rules, views and locks that need attention before the cluster reaches the newest feature level.
    #[must_use]
    pub fn coming_changes(&self) -> Vec<ComingChange> {
        let mut security = self.configuration.security().clone();
        security.follow_level(Rules::of(FeatureLevel::NEWEST).leniency());
        let store = security.store();
        let change =
            |kind, subject: &str, text| ComingChange { kind, subject: subject.to_owned(), text };

        let templates = store.closed_prefixes(&BTreeSet::new()).into_iter().map(|prefix| {
            let path = quoted(prefix);
            let text = format!(
                "Default path permissions will stop at {path}. For each role that needs all its branches, apply: \
                 set \"ROLE\" path {path} permissions [SELECT_TOPIC READ_TOPIC]"
            );
            change("template_becomes_private", prefix, text)
        });

        let wildcards = store.to_script().statements.into_iter().filter_map(|line| {
            let rule = line.statement.clone();
            let problem = Script { statements: vec![line] }.check_paths().err()?.problem;
            let rule = rule.to_string();
            Some(change(
                "wildcard_rule",
                &rule,
                format!("Replace the rule {rule}, because {problem}."),
            ))
        });

        let mut renewed = self.views.clone();
        renew_authors(&security, &mut TopicTree::default(), &mut renewed);
        let views = self.views.iter().filter_map(|view| {
            let before = view.definition();
            (renewed.named(&before.name)?.definition().roles != before.roles).then(|| {
                let (name, author) = (quoted(&before.name), quoted(&before.principal));
                let text = format!(
                    "The view {name} will lose roles that {author} no longer has. Put it again."
                );
                change("view_loses_roles", &before.name, text)
            })
        });

        let mut known = KnownRights::default();
        let locks = self.sessions.locks().after(None).filter_map(|(name, lock)| {
            let branch = quoted(name.strip_prefix(WRITER)?);
            let holder = self.sessions.get(lock.holder.session)?;
            let rights = known.of(&security, Identity::of(holder.profile()));
            authorize_lock(name, &rights, Safeguards::all()).is_err().then(|| {
                let text = format!(
                    "The exclusive writer {} will lose its lock. Assign its role ACQUIRE_LOCK and UPDATE_TOPIC at {branch}.",
                    quoted(holder.principal())
                );
                change("writer_loses_lock", name, text)
            })
        });

        (templates.take(LISTED_MAX))
            .chain(wildcards.take(LISTED_MAX))
            .chain(views.take(LISTED_MAX))
            .chain(locks.take(LISTED_MAX))
            .collect()
    }
}
