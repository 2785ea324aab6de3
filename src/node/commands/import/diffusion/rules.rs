//! The script that gives a new cluster the roles and principals of the two stores.

use std::collections::BTreeSet;

use anyhow::Context as _;

use super::store::{self, FOREIGN_HASH, Language};
use crate::commands::import::source::{Place, Source};
use crate::commands::import::translation::Translation;
use crate::hash_password;
use quorate_domain::limits::SCRIPT_BYTES_MAX;
use quorate_domain::security::permission::{
    GlobalPermission, GlobalPermissions, PathPermission, PathPermissions,
};
use quorate_domain::security::script::{Password, Script, ScriptError, ScriptLine, Statement};
use quorate_domain::security::store::{ADMINISTRATOR, SYSTEM_HANDLER, SecurityStore};
use quorate_domain::topic::path::TopicPath;
use quorate_runtime::entropy;

/// It lets `admin` administer the cluster, whatever the imported roles permit.
const ADMIN_ROLE: &str = "QUORATE_ADMIN";
/// The password of the principals that Diffusion is shipped with.
const SHIPPED_PASSWORD: &str = "password";

/// `None` if the files say nothing about rules.
pub(super) fn script(
    roles: Option<Source>,
    mut principals: Option<Source>,
    handlers: Option<(Vec<String>, Place)>,
    to: &mut Translation,
) -> anyhow::Result<Option<String>> {
    if roles.is_none() && principals.is_none() && handlers.is_none() {
        return Ok(None);
    }
    let (mut rules, mut statements) = match roles {
        Some(_) => (SecurityStore::default(), without_default_roles()),
        None => {
            let why =
                "roles have the permissions of a new cluster, in which CLIENT reads every topic";
            to.note(&Place::of("Security.store"), "the file is missing", why);
            (SecurityStore::defaults(), Vec::new())
        }
    };
    if let Some((mut names, place)) = handlers {
        if !names.iter().any(|name| name == SYSTEM_HANDLER) {
            let why = "admin needs it; SystemAuthentication.store had no effect, and is not read";
            to.note(&place, "the system handler is added", why);
            names.push(SYSTEM_HANDLER.to_owned());
            principals = None;
        }
        let script = Script::parse(&Statement::Handlers(names).to_string());
        let changed = script.and_then(|script| rules.changed(&script, ADMINISTRATOR));
        rules = changed.map_err(|error| place.refuse(error.problem))?;
    }
    if let Some(source) = &principals {
        let why = "restrict each one that grants access with a trust or ignore statement";
        to.note(&source.at(0, 0), "clients may choose session properties that no rule names", why);
    }
    let mut scripts = Vec::new();
    for source in roles.iter().chain(&principals) {
        let (mut script, language) = store::read(source, to)?;
        let reserved = format!("{ADMIN_ROLE:?}");
        if let Some(found) =
            script.statements.iter().find(|it| it.statement.to_string().contains(&reserved))
        {
            let problem = format!("{reserved} is the role that admin gets: choose another name");
            return Err(source.at(found.line, found.column).refuse(problem));
        }
        hash_passwords(&mut script, source, to)?;
        rules = rules.changed(&script, ADMINISTRATOR).map_err(|error| refuse(source, &error))?;
        if language == Language::First {
            rules = with_assigned_paths_isolated(rules, &script, source, to)?;
        }
        scripts.push((source, script));
    }
    if rules.principal(ADMINISTRATOR).is_none() {
        let admin = Script::parse(&format!("add principal {ADMINISTRATOR:?} \"unused\""))?;
        rules = rules.changed(&admin, ADMINISTRATOR)?;
    }
    for (source, script) in scripts {
        let checked = rules.check_holders(&script, &SecurityStore::default());
        checked.map_err(|error| refuse(source, &error))?;
    }
    statements.extend(rules.to_script().statements.into_iter().flat_map(for_new_cluster));
    let lines: String = statements.iter().map(|statement| format!("{statement}\n")).collect();
    let text = format!("# For a new cluster: quorate security apply rules.txt\n{lines}");
    if text.len() > SCRIPT_BYTES_MAX {
        let what = format!("it has more than {SCRIPT_BYTES_MAX} bytes");
        to.note(&Place::of("rules.txt"), what, "that is the limit of a script");
    }
    Ok(Some(text))
}

/// In the first version of the language, an assignment at a path closes it for all other roles. Here that takes isolation.
fn with_assigned_paths_isolated(
    mut rules: SecurityStore,
    script: &Script,
    source: &Source,
    to: &mut Translation,
) -> anyhow::Result<SecurityStore> {
    let in_force = rules.to_script().statements;
    let mut open: BTreeSet<&TopicPath> = in_force.iter().filter_map(assigned_path).collect();
    for line in &in_force {
        if let Statement::Isolate(path) = &line.statement {
            open.remove(path);
        }
    }
    let mut first = None;
    for line in &script.statements {
        let Some(path) = assigned_path(line).filter(|path| open.remove(*path)) else { continue };
        let (role, permissions) =
            (ADMIN_ROLE.to_owned(), PathPermission::ALL.iter().copied().collect());
        let for_admin = Statement::PathPermissions { role, path: path.clone(), permissions };
        let placed = |statement| ScriptLine { line: line.line, column: line.column, statement };
        let statements = [Statement::Isolate(path.clone()), for_admin].map(placed).into();
        let changed = rules.changed(&Script { statements }, ADMINISTRATOR);
        rules = changed.map_err(|error| refuse(source, &error))?;
        first.get_or_insert(line);
    }
    if let Some(first) = first {
        let why = "in language version 1, an assignment closes a path for the other roles; to open one, remove its `isolate path` from rules.txt";
        to.note(
            &source.at(first.line, first.column),
            "each path with an assignment is isolated",
            why,
        );
    }
    Ok(rules)
}

fn assigned_path(line: &ScriptLine) -> Option<&TopicPath> {
    match &line.statement {
        Statement::PathPermissions { path, .. } => Some(path),
        _ => None,
    }
}

fn refuse(source: &Source, error: &ScriptError) -> anyhow::Error {
    source.at(error.line, error.column).refuse(&error.problem)
}

/// Empties the roles of a new cluster: an imported role of the same name would have their permissions too.
fn without_default_roles() -> Vec<Statement> {
    let emptied = |line: ScriptLine| match line.statement {
        Statement::Includes { role, .. } => Some(Statement::Includes { role, roles: Vec::new() }),
        Statement::Permissions { role, .. } => {
            Some(Statement::Permissions { role, permissions: GlobalPermissions::default() })
        }
        Statement::DefaultPermissions { role, .. } => {
            Some(Statement::DefaultPermissions { role, permissions: PathPermissions::default() })
        }
        _ => None,
    };
    SecurityStore::defaults().to_script().statements.into_iter().filter_map(emptied).collect()
}

/// A password that cannot be taken over is replaced by a random one that nobody learns.
fn hash_passwords(
    script: &mut Script,
    source: &Source,
    to: &mut Translation,
) -> anyhow::Result<()> {
    for ScriptLine { line, column, statement } in &mut script.statements {
        let (Statement::AddPrincipal { name, password, .. }
        | Statement::SetPassword { name, password }) = statement
        else {
            continue;
        };
        let Password::Plain(plain) = password else { continue };
        let place = source.at(*line, *column);
        if name == ADMINISTRATOR {
            to.note(
                &place,
                "only the roles of \"admin\" are used",
                "a new cluster has it already, with another password and no lock",
            );
            continue;
        }
        let is_hash = plain.to_ascii_uppercase().contains(FOREIGN_HASH);
        if is_hash || plain == SHIPPED_PASSWORD {
            let cause = if is_hash { "its hash cannot be converted" } else { "it has the default" };
            let why = format!("{cause}; set one with `quorate admin password --principal NAME`");
            to.note(&place, format!("{name:?} needs a new password"), why);
            *plain = format!("{:x} {:x}", entropy::number()?, entropy::number()?);
        }
        *password = Password::Hash(hash_password(plain).context("cannot hash a password")?);
    }
    Ok(())
}

/// A new cluster has `admin` already.
fn for_new_cluster(line: ScriptLine) -> Vec<Statement> {
    match line.statement {
        Statement::AddPrincipal { name, mut roles, .. } if name == ADMINISTRATOR => {
            let role = || ADMIN_ROLE.to_owned();
            roles.push(role());
            let global = GlobalPermission::ALL.iter().copied().collect();
            let at_paths = PathPermission::ALL.iter().copied().collect();
            vec![
                Statement::Permissions { role: role(), permissions: global },
                Statement::DefaultPermissions { role: role(), permissions: at_paths },
                Statement::AssignRoles { name, roles },
            ]
        }
        other => vec![other],
    }
}
