//! What the rise to the newest feature level will take away, and the stored rules that fail closed after it.

use std::collections::BTreeMap;
use std::slice::from_ref;

use super::Machine;
use crate::apply::authors::Authors;
use crate::id::Index;
use crate::security::authorizer::authorize_lock;
use crate::security::identity::Identity;
use crate::security::permission::{PathPermission, PathPermissions, Safeguards};
use crate::security::rights::{KnownRights, Rights};
use crate::security::script::{Script, Statement, quoted};
use crate::security::store::{ROLE_ADMINISTRATOR, ROLE_CLIENT, SYSTEM_HANDLER, SecurityStore};
use crate::session::locks::WRITER;
use crate::topic::path::TopicPath;
use crate::trees::can_be_chosen;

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
    /// The rules, principals, views, policies, mappings and locks that need attention before the cluster reaches the newest
    /// feature level. It compares the state with a copy whose rules and authors have risen.
    #[must_use]
    pub fn coming_changes(&self) -> Vec<ComingChange> {
        let mut risen = self.clone();
        let Self { topics, views, configuration, .. } = &mut risen;
        configuration.adopt_safe_defaults(Index::default(), 0);
        Authors { topics, views, configuration }.renew();
        let changes = [
            self.losses_of_client_role(),
            self.private_templates(&risen),
            risen.rules_that_fail_closed(),
            risen.chosen_properties(),
            self.losses_of_views(&risen),
            self.losses_of_policies(&risen),
            risen.forbidden_locks(),
        ];
        limited(changes.concat())
    }

    /// The stored rules and branch mappings that deny access because they would otherwise disclose topics.
    #[must_use]
    pub fn rules_that_fail_closed(&self) -> Vec<ComingChange> {
        let store = self.store();
        if store.is_lenient() {
            return Vec::new();
        }
        let wildcards = store.to_script().statements.into_iter().filter_map(|line| {
            let rule = line.statement.clone();
            let problem = Script { statements: vec![line] }.check_paths().err()?.problem;
            let text = format!(
                "Replace the rule {rule}, because {problem}. At feature level 9, it gives nothing at the paths that it \
                 matches, and takes all other permissions away there."
            );
            Some(change("wildcard_rule", &rule.to_string(), text))
        });
        let subjects = store.shared_templates().map(|(template, cause)| {
            let text = format!(
                "At feature level 9, nobody gets a shared branch: {cause}. Then move the topics."
            );
            change("shared_subject", template.as_str(), text)
        });
        let mappings = self.configuration.trees().iter().filter_map(|mapping| {
            let author = mapping.author().filter(|it| it.is_suspended)?;
            let target = quoted(mapping.forbidden_target(&store.rights_of(author.identity()))?);
            let text = format!(
                "At feature level 9, the branch mapping {} is suspended, because its author {} lacks EXPOSE_BRANCH at or \
                 below {target}. Assign that permission, or put the mapping again as a principal that has it.",
                quoted(mapping.branch().as_str()),
                quoted(&author.principal)
            );
            Some(change("mapping_suspended", mapping.branch().as_str(), text))
        });
        limited(wildcards.chain(subjects).chain(mappings).collect())
    }

    fn store(&self) -> &SecurityStore {
        self.configuration.security().store()
    }

    fn losses_of_client_role(&self) -> Vec<ComingChange> {
        let store = self.store();
        if !store.gives_client_role_to_all() {
            return Vec::new();
        }
        let handlers = store.handlers().into_iter().filter(|it| *it != SYSTEM_HANDLER);
        let handlers = handlers.map(|handler| {
            let text = format!(
                "The users of the authentication handler {} will lose the role CLIENT, which reads all topics. Let the handler give \
                 each user the roles that it needs. To give CLIENT to all of them again, apply after the rise: set roles for \
                 named sessions [\"CLIENT\"]",
                quoted(handler)
            );
            change("handler_users_lose_client", handler, text)
        });
        let implicit =
            store.principals().filter(|(_, it)| !store.closure(&it.roles).contains(ROLE_CLIENT));
        let principals = implicit.map(|(name, principal)| {
            let roles: Vec<String> = principal.roles.iter().map(|role| quoted(role)).collect();
            let text = format!(
                "The principal {0} will get the role CLIENT explicitly, and keep its access. A script that assigns its \
                 roles must then name CLIENT. To withdraw that role, apply after the rise: assign roles {0} [{1}]",
                quoted(name),
                roles.join(" ")
            );
            change("principal_keeps_client", name, text)
        });
        handlers.chain(principals).collect()
    }

    fn private_templates(&self, risen: &Self) -> Vec<ComingChange> {
        let (now, then) = (self.store(), risen.store());
        let others = now
            .defined_roles()
            .into_iter()
            .filter(|role| *role != ROLE_ADMINISTRATOR)
            .take(LISTED_MAX);
        let roles = std::iter::once(ROLE_ADMINISTRATOR).chain(others).map(str::to_owned);
        let roles: Vec<_> =
            roles.map(|role| ([now, then].map(|it| it.rights(from_ref(&role))), role)).collect();
        let mut changes = Vec::new();
        for path in then.open_prefixes().into_iter().filter_map(|it| TopicPath::parse(it).ok()) {
            let at = |rights: &Rights| -> PathPermissions {
                PathPermission::ALL
                    .iter()
                    .copied()
                    .filter(|it| rights.may(*it, path.as_str()))
                    .collect()
            };
            let losing = roles
                .iter()
                .filter(|([now, then], role)| role == ROLE_ADMINISTRATOR || at(now) != at(then));
            for ([now, _], role) in losing {
                let advice = match role.as_str() {
                    ROLE_ADMINISTRATOR => format!(
                        "Default path permissions and assignments from above will stop at {}. An assignment there also \
                         replaces the default permissions of the roles that include its role, so begin with",
                        quoted(path.as_str())
                    ),
                    _ => format!("If the role {} needs all these branches, apply", quoted(role)),
                };
                let rule = Statement::PathPermissions {
                    role: role.clone(),
                    path: path.clone(),
                    permissions: at(now),
                };
                changes.push(change(
                    "template_becomes_private",
                    path.as_str(),
                    format!("{advice}: {rule}"),
                ));
            }
        }
        changes
    }

    fn chosen_properties(&self) -> Vec<ComingChange> {
        let (store, mut changes) = (self.store(), Vec::new());
        for mapping in self.configuration.trees().iter() {
            let (subject, branch) = (mapping.branch().as_str(), quoted(mapping.branch().as_str()));
            for key in
                mapping.keys().iter().filter(|key| can_be_chosen(key) && !store.restricts(key))
            {
                let key = quoted(key);
                let text = format!(
                    "The branch mapping {branch} will see the property {key} only if credentials have given it, or if a \
                     control client sets it after the rise. If clients may choose it, apply: trust client proposed \
                     property {key} if value matches \".*\". If control clients set it, apply: ignore client proposed \
                     property {key}"
                );
                changes.push(change("mapping_ignores_property", subject, text));
            }
            if mapping.has_subject() && store.has_several_sources() {
                let text = format!(
                    "Users come from several sources, so the branch mapping {branch} will fill {{$Subject}} only for those \
                     who have a permission template for that branch. Add such a template, or write {{$Principal}}."
                );
                changes.push(change("shared_subject", subject, text));
            }
        }
        changes
    }

    fn losses_of_views(&self, risen: &Self) -> Vec<ComingChange> {
        let losses = self.views.iter().filter_map(|view| {
            let (before, after) = (view.definition(), risen.views.named(&view.definition().name)?.definition());
            let (name, author) = (quoted(&before.name), quoted(&before.principal));
            if before.roles.iter().any(|role| !after.roles.contains(role)) {
                let text = format!(
                    "The view {name} will lose roles that the rules do not give to {author}. Put it again as a stored \
                     principal that has them."
                );
                return Some(change("view_loses_roles", &before.name, text));
            }
            let rights = [(self, before), (risen, after)].map(|(machine, view)| machine.store().rights_of(Identity::named(&view.principal, &view.roles)));
            let sources = before.specification.selector().prefixes().map(|it| (PathPermission::ReadTopic, it));
            let target = before.specification.literal_start().unwrap_or_default();
            let (_, branch) = lost_in(&rights, sources.chain([(PathPermission::ModifyTopic, target)]))?;
            let text = format!(
                "The view {name} may lose topics, because the permissions of {author} will change at or below {}. If it \
                 needs them, assign them there, and put the view again.",
                quoted(&branch)
            );
            Some(change("view_loses_topics", &before.name, text))
        });
        losses.collect()
    }

    fn losses_of_policies(&self, risen: &Self) -> Vec<ComingChange> {
        let mut known = [KnownRights::default(), KnownRights::default()];
        let pairs = self.topics.removals().after(None).zip(risen.topics.removals().after(None));
        let losses = pairs.filter_map(|((topic, before), (_, after))| {
            let (before, after) = (before.author.as_ref().filter(|it| !it.roles.is_empty())?, after.author.as_ref()?);
            let [now, then] = &mut known;
            let now = now.of(self.configuration.security(), Identity::named(&before.principal, &before.roles));
            let then = then.of(risen.configuration.security(), Identity::named(&after.principal, &after.roles));
            if now.agrees_in(&then, PathPermission::ModifyTopic, "") {
                return None;
            }
            let path = self.topics.get(topic)?.info().path.as_str();
            let text = format!(
                "The removal policy of {} may remove fewer topics, because {} will lose MODIFY_TOPIC at some paths. If it \
                 names these paths, assign that permission there, or add the topic again as a principal that has it.",
                quoted(path),
                quoted(&before.principal)
            );
            Some(change("policy_loses_rights", path, text))
        });
        losses.take(LISTED_MAX).collect()
    }

    fn forbidden_locks(&self) -> Vec<ComingChange> {
        let mut known = KnownRights::default();
        let locks = self.sessions.locks().after(None).filter_map(|(name, lock)| {
            let branch = quoted(name.strip_prefix(WRITER)?);
            let holder = self.sessions.get(lock.holder.session)?;
            let rights = known.of(self.configuration.security(), Identity::of(holder.profile()));
            authorize_lock(name, &rights, Safeguards::all()).is_err().then(|| {
                let text = format!(
                    "The exclusive writer {} will lose its lock. Assign its role ACQUIRE_LOCK and UPDATE_TOPIC at {branch}.",
                    quoted(holder.principal())
                );
                change("writer_loses_lock", name, text)
            })
        });
        locks.take(LISTED_MAX).collect()
    }
}

fn change(kind: &'static str, subject: &str, text: String) -> ComingChange {
    ComingChange { kind, subject: subject.to_owned(), text }
}

/// The first permission and branch in which the later rights may give less.
fn lost_in(
    [before, after]: &[Rights; 2],
    mut needs: impl Iterator<Item = (PathPermission, String)>,
) -> Option<(PathPermission, String)> {
    needs.find(|(permission, branch)| {
        !after.may_in_branch(*permission, branch) && !before.agrees_in(after, *permission, branch)
    })
}

fn limited(mut changes: Vec<ComingChange>) -> Vec<ComingChange> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    changes.retain(|it| {
        let count = counts.entry(it.kind).or_default();
        *count += 1;
        *count <= LISTED_MAX
    });
    changes
}
