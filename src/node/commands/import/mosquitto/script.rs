//! The security scripts that give a new cluster the imported principals and their access.
//!
//! Every session gets the role `MQTT` in place of `CLIENT` or `ANONYMOUS`, which read everything. An assignment that several users
//! need is a role that they share, because a cluster has a limit on assignments. If the assignments differ only
//! in the names of the users, as the result of a pattern with `%u` does, the shared role has a template.

use std::collections::{BTreeMap, BTreeSet};

use super::grants::{Access, Branch, Grants};
use super::password_file::User;
use crate::commands::import::script_name;
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_domain::limits::{
    PATH_PERMISSIONS_MAX, ROLE_BYTES_MAX, ROLES_MAX, SCRIPT_BYTES_MAX, TEMPLATES_MAX,
};
use quorate_domain::security::permission::{PathPermission, PathPermissions};
use quorate_domain::security::script::{AnonymousPolicy, Password, Statement};
use quorate_domain::security::template::PathTemplate;

/// The role of every session. As in Mosquitto, it may subscribe to anything, and receives what its other roles may read.
const EVERYBODY: &str = "MQTT";
/// Shared roles of one principal. The rest of its roles are left to the operator.
const SHARED_ROLES_MAX: usize = ROLES_MAX / 2;

/// A user or the anonymous clients, with their access.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) user: Option<User>,
    pub(super) grants: Grants,
}

/// The statements so far.
#[derive(Debug, Default)]
struct Rules<'a> {
    /// How many accounts have each access to each branch.
    holders: BTreeMap<(&'a Branch, Access), usize>,
    /// The same for each template, which gives a different branch to each account.
    template_holders: BTreeMap<(PathTemplate, Access), usize>,
    /// The shared roles that have their statement.
    defined: BTreeSet<String>,
    assignments: usize,
    templates: usize,
    statements: Vec<Statement>,
}

/// A principal follows all its permissions, so a cluster that has only the first scripts allows nothing more.
pub(super) fn scripts(
    accounts: &mut [Account],
    to: &mut Translation,
) -> anyhow::Result<Vec<String>> {
    assign_at_prefixes(accounts);
    let accounts = &*accounts;
    let mut rules = Rules::default();
    for Account { user, grants } in accounts {
        for (branch, access) in &grants.branches {
            *rules.holders.entry((branch, *access)).or_default() += 1;
            if let Some(template) = template_of(user.as_ref(), branch) {
                *rules.template_holders.entry((template, *access)).or_default() += 1;
            }
        }
    }
    let (role, permissions) = (EVERYBODY.to_owned(), permissions_of(Access::NONE));
    rules.statements.extend([
        Statement::NamedRoles(vec![role.clone()]),
        Statement::AnonymousRoles(vec![role.clone()]),
        Statement::DefaultPermissions { role, permissions },
    ]);
    if accounts.iter().all(|account| account.user.is_some()) {
        let policy = AnonymousPolicy::Deny;
        rules.statements.push(Statement::Anonymous { policy, roles: Vec::new() });
    }
    for (number, account) in accounts.iter().enumerate() {
        rules.add(number, account);
    }
    if rules.assignments > PATH_PERMISSIONS_MAX {
        return Err(Place::of("acl_file").refuse(format!(
            "it needs {} assignments of permissions to paths, and a cluster has at most {PATH_PERMISSIONS_MAX}; \
             combine the lines of each user with #",
            rules.assignments
        )));
    }
    let scripts = split(&rules.statements);
    if scripts.len() > 1 {
        let what = format!("the rules continue up to {}", script_name(scripts.len() - 1));
        let why =
            format!("a script has at most {SCRIPT_BYTES_MAX} bytes; apply the files in order");
        to.note(&Place::of("rules.txt"), what, why);
    }
    Ok(scripts)
}

/// Repeats each account's access at the prefixes of templates, where permissions from above stop.
fn assign_at_prefixes(accounts: &mut [Account]) {
    let mut holders: BTreeMap<Branch, usize> = BTreeMap::new();
    for Account { user, grants } in &*accounts {
        for branch in grants.branches.keys() {
            let Some(template) = template_of(user.as_ref(), branch) else { continue };
            let prefix = branch.iter().take(template.prefix().split('/').count());
            *holders.entry(prefix.cloned().collect()).or_default() += 1;
        }
    }
    for (prefix, _) in holders.iter().filter(|(_, count)| **count > 1) {
        for Account { grants, .. } in &mut *accounts {
            let nearest = grants.branches.iter().rfind(|(branch, _)| prefix.starts_with(branch));
            let access = nearest.map_or(grants.default, |(_, access)| *access);
            grants.branches.insert(prefix.clone(), access);
        }
    }
}

impl<'a> Rules<'a> {
    fn add(&mut self, number: usize, Account { user, grants }: &'a Account) {
        let own = match user {
            Some(user) => format!("user:{}", user.name),
            None => "anonymous".to_owned(),
        };
        let own = if own.len() <= ROLE_BYTES_MAX { own } else { format!("user-{number}") };
        let mut roles = BTreeSet::new();
        if grants.default != Access::NONE {
            let role = format!("{}:#", word_of(grants.default));
            if self.defined.insert(role.clone()) {
                let (role, permissions) = (role.clone(), permissions_of(grants.default));
                self.statements.push(Statement::DefaultPermissions { role, permissions });
            }
            roles.insert(role);
        }
        for (branch, access) in &grants.branches {
            if roles.len() < SHARED_ROLES_MAX
                && let Some(template) = template_of(user.as_ref(), branch)
                && let Some(role) = self.role_with(template, *access)
            {
                roles.insert(role);
                continue;
            }
            let name = branch.join("/");
            // No topic can be at or below a path that is too long.
            let Some(path) = quorate_mqtt::path_of_name(&name) else { continue };
            let shared = format!("{}:{name}/#", word_of(*access));
            let is_shared = self.holders.get(&(branch, *access)).is_some_and(|count| *count > 1)
                && shared.len() <= ROLE_BYTES_MAX
                && roles.len() < SHARED_ROLES_MAX;
            let role = if is_shared { shared } else { own.clone() };
            if !is_shared || self.defined.insert(role.clone()) {
                let (role, permissions) = (role.clone(), permissions_of(*access));
                self.statements.push(Statement::PathPermissions { role, path, permissions });
                self.assignments += 1;
            }
            roles.insert(role);
        }
        let roles = roles.into_iter().collect();
        self.statements.push(match user {
            Some(User { name, hash }) => {
                let (name, password) = (name.clone(), Password::Hash(hash.clone()));
                Statement::AddPrincipal { name, password, roles, locked_by: None }
            }
            None => Statement::Anonymous { policy: AnonymousPolicy::Allow, roles },
        });
    }

    /// The shared role that has this template, if several users need it and the cluster has room for it.
    fn role_with(&mut self, template: PathTemplate, access: Access) -> Option<String> {
        let role = format!("{}-own:{template}/#", word_of(access));
        if self.defined.contains(&role) {
            return Some(role);
        }
        let holders = self.template_holders.get(&(template.clone(), access));
        if holders.is_none_or(|count| *count < 2)
            || role.len() > ROLE_BYTES_MAX
            || self.templates >= TEMPLATES_MAX
        {
            return None;
        }
        self.templates += 1;
        self.defined.insert(role.clone());
        let permissions = permissions_of(access);
        let statement =
            Statement::TemplatePermissions { role: role.clone(), template, permissions };
        self.statements.push(statement);
        Some(role)
    }
}

/// The template that gives a user exactly the path of this branch; none unless the user's name is a segment after the first.
fn template_of(user: Option<&User>, branch: &[String]) -> Option<PathTemplate> {
    let name = user?.name.as_str();
    let path = quorate_mqtt::path_of_name(&branch.join("/"))?;
    // A template would take them for a placeholder.
    if path.as_str().contains(['{', '}']) {
        return None;
    }
    let segments: Vec<&str> = (path.segments().enumerate())
        .map(|(place, segment)| if place > 0 && segment == name { "{$Principal}" } else { segment })
        .collect();
    PathTemplate::parse(&segments.join("/")).ok()
}

fn word_of(access: Access) -> &'static str {
    match (access.read, access.write) {
        (true, true) => "readwrite",
        (true, false) => "read",
        (false, true) => "write",
        (false, false) => "deny",
    }
}

/// A retained message adds and removes its topic, so writing includes `MODIFY_TOPIC`.
fn permissions_of(access: Access) -> PathPermissions {
    let permissions = [
        (PathPermission::SelectTopic, true),
        (PathPermission::ReadTopic, access.read),
        (PathPermission::UpdateTopic, access.write),
        (PathPermission::ModifyTopic, access.write),
    ];
    permissions.into_iter().filter_map(|(permission, has)| has.then_some(permission)).collect()
}

/// The texts of as few scripts as their limit allows.
fn split(statements: &[Statement]) -> Vec<String> {
    let heading = |at| format!("# For a new cluster: quorate security apply {}\n", script_name(at));
    let (mut scripts, mut script) = (Vec::new(), heading(0));
    for statement in statements {
        let line = format!("{statement}\n");
        if script.len() + line.len() > SCRIPT_BYTES_MAX {
            scripts.push(script);
            script = heading(scripts.len());
        }
        script.push_str(&line);
    }
    scripts.push(script);
    scripts
}
