//! `quorate security may`: whether a principal has a permission, and why.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::json;

use crate::output;
use crate::profile::ProfileArguments;
use quorate_client::{Client, PermissionDecision, PermissionQuestion};
use quorate_domain::security::identity::Identity;
use quorate_domain::security::permission::{GlobalPermission, PathPermission};
use quorate_domain::security::store::SecurityStore;
use quorate_domain::topic::path::TopicPath;
use quorate_runtime::supervisor::ExitCode;

/// What the user's credentials are assumed to give.
pub(super) struct Assumed {
    pub(super) roles: Vec<String>,
    pub(super) properties: BTreeMap<String, String>,
}

/// Prints the decision with its rule; exit code 1 if the principal may not.
pub(super) async fn run(
    profile: &ProfileArguments,
    question: PermissionQuestion,
    assumed: Assumed,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let decision =
        profile.in_session(async |client| decide(client, &question, &assumed).await).await?;
    let object =
        json!({ "permitted": decision.permitted, "rule": decision.rule, "roles": decision.roles });
    let verdict = if decision.permitted { "yes" } else { "no" };
    output::json_or_line(json, &object, output::visible(&format!("{verdict}: {}", decision.rule)));
    Ok(if decision.permitted { ExitCode::DONE } else { ExitCode::FAILED })
}

/// The node checks the question and finds the roles. A question cannot carry roles or properties, so with them the rules are
/// evaluated here.
async fn decide(
    client: &Client,
    question: &PermissionQuestion,
    Assumed { roles, properties }: &Assumed,
) -> anyhow::Result<PermissionDecision> {
    // The node refuses a principal that it does not know, but answers for the anonymous one.
    let principal = if roles.is_empty() { question.principal.clone() } else { String::new() };
    let decision = client.decide(PermissionQuestion { principal, ..question.clone() }).await?;
    if roles.is_empty() && properties.is_empty() {
        return Ok(decision);
    }
    let rules = client.security_rules(None).await?;
    // Principals, tokens and locks decide nothing here, and the node may have hidden the passwords.
    let is_needed = |line: &&str| !line.starts_with("add ") && !line.starts_with("lock ");
    let needed: Vec<&str> = rules.script.lines().filter(is_needed).collect();
    let store = SecurityStore::restore(&needed.join("\n"))
        .context("this version of the program cannot read the cluster's rules")?;
    let roles = if roles.is_empty() {
        decision.roles
    } else {
        store.roles_with(&question.principal, roles)
    };
    let (permitted, rule) = if let Some(global) = GlobalPermission::named(&question.permission) {
        store.explain_global(&roles, global)
    } else {
        let permission = PathPermission::named(&question.permission)
            .context("this version of the program does not know the permission")?;
        let path = question.path.as_deref().and_then(|path| TopicPath::parse(path).ok());
        let identity = Identity::granted(&question.principal, &roles, properties);
        store.explain_for(identity, permission, path.as_ref().map_or("", TopicPath::as_str))
    };
    Ok(PermissionDecision { permitted, rule: rule.to_string(), roles })
}
