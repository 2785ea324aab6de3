//! Reads and changes of who may do what.

use std::sync::Arc;
use std::time::Duration;

use crate::certificates::check_authority;
use crate::context::GatewayContext;
use crate::diagnosis::closed_rules;
use crate::session::credentials::external::check_issuer;
use crate::session::credentials::password::{NotHashed, Verdict, is_usable};
use crate::session::credentials::secret::{Secret, hexadecimal};
use crate::session::refusal;
use crate::session::request::reads::configure::{asked_by, await_connected_sessions, configure};
use crate::session::request::reads::{Reader, refused};
use quorate_domain::command::{ChangeSecurity, Command};
use quorate_domain::id::Index;
use quorate_domain::limits;
use quorate_domain::machine::Machine;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::identity::Identity;
use quorate_domain::security::permission::{GlobalPermission, PathPermission};
use quorate_domain::security::revisions::{Revision, VersionedStore};
use quorate_domain::security::script::{
    AnonymousPolicy, Password, Problem, Script, ScriptError, ScriptLine, Statement, quoted,
    with_line_feeds,
};
use quorate_domain::security::store::SecurityStore;
use quorate_domain::topic::path::TopicPath;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::security::{
    AUDIT_EVENTS_MAX, AuditEvent, AuditPage, PermissionDecision, PermissionQuestion, RulesPage,
    SecurityChange, SecurityRevision, SecurityRules, TokenRequest, WARNINGS_LISTED_MAX,
};

/// Passwords in clear text that one script may have: to hash each takes tens of milliseconds.
const PASSWORDS_MAX: usize = 64;
/// Attempts to change a store that others change at the same time.
const ATTEMPTS_MAX: usize = 16;
/// Expired tokens that are removed with each new one.
const EXPIRED_MAX: usize = 100;
/// Bytes of rules after which an answer ends; a rule is far shorter than the rest of a message.
const RULES_BYTES: usize = 512 * 1024;
/// The longest that a token may be valid.
const TOKEN_MS_MAX: u64 = 10 * 365 * 24 * 3_600_000;

/// Checks a script and applies it, all of it or nothing.
pub(super) async fn change(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    change: &SecurityChange,
    patience: Duration,
) -> Result<Answer, Answer> {
    let script = parse(&change.script)?;
    script.check_paths().map_err(|error| invalid(&error))?;
    let doubtful = {
        let view = context.replication.shared_view();
        let store = view.configuration().security().store();
        change.check.then(|| store.warnings_after(&script, change.replaces, &reader.principal))
    };
    let mismatched = {
        let view = context.replication.shared_view();
        let store = view.configuration().security().store();
        store.mismatched_lists(&script, change.replaces, &reader.principal)
    };
    let unescaped: Vec<String> = script.unescaped_claims().collect();
    let answer = change_by(context, reader, change, script, patience).await?;
    let mut warnings = mismatched;
    if change.warns == Some(true) {
        warnings.extend(closed_rules::texts(context).await);
    }
    warnings.extend(unescaped);
    warnings.extend(doubtful.into_iter().flatten());
    warnings.truncate(WARNINGS_LISTED_MAX);
    Ok(match answer {
        Answer::SecurityChanged(version) if change.warns == Some(true) && !warnings.is_empty() => {
            Answer::SecurityWarned { version, warnings }
        }
        answer => answer,
    })
}

/// Makes a change whose script has been parsed.
async fn change_by(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    change: &SecurityChange,
    mut script: Script,
    patience: Duration,
) -> Result<Answer, Answer> {
    let SecurityChange { id, replaces, expected, check, .. } = change;
    let made = |view: &Machine| {
        let mut revisions = view.configuration().security().revisions();
        revisions.find(|revision| *id != 0 && revision.id == *id).map(|it| (it.version, it.at))
    };
    let answer = |(version, index)| async move {
        await_connected_sessions(context, index, patience).await?;
        Ok(Answer::SecurityChanged(version))
    };
    let view = context.replication.view();
    if let Some(revision) = made(&view) {
        drop(view);
        return answer(revision).await;
    }
    // The node's own scripts, which have no identifier, may remove a token that has just gone.
    let (store, must_exist) = (view.configuration().security().store(), *id != 0 || *check);
    find_tokens(&mut script, store, must_exist).map_err(|error| invalid(&error))?;
    prepare(context, &mut script, store, *check).await?;
    let applied = Index::new(view.applied(), u16::MAX);
    drop(view);
    // The script may withdraw a role that an earlier one has replaced. A revocation must not wait for long, though.
    let _may_be_behind = await_connected_sessions(context, applied, patience / 2).await;
    for _ in 0..ATTEMPTS_MAX {
        let view = context.replication.view();
        // The client may have sent it twice: the first one may have been applied while passwords were hashed.
        if let Some(revision) = made(&view) {
            drop(view);
            return answer(revision).await;
        }
        let security = view.configuration().security();
        let version = security.version();
        if expected.is_some_and(|expected| expected != version) {
            return Err(conflict(security));
        }
        let by = &*reader.principal;
        if *replaces {
            leave_out_revoked(&mut script, security.store());
        }
        let may_interrupt = check_result(&script, security.store(), *replaces, by)?
            .changes_roles_and_permissions(security.store());
        let proposed = ChangeSecurity {
            id: *id,
            expected: version,
            replaces: *replaces,
            principal: by.to_owned(),
            address: reader.address.to_string(),
            script: script.to_string(),
            asked_by: asked_by(reader),
        };
        if may_interrupt {
            check_readers(context, Box::new(view), proposed.clone(), &script).await?;
        } else {
            drop(view);
        }
        if *check {
            return Ok(Answer::SecurityChanged(version));
        }
        let command = Command::ChangeSecurity(proposed);
        match configure(context, reader, &command, patience).await? {
            (Outcome::Rejected(Rejection::ConfigurationConflict), index) => {
                // The newer version may not have been applied here.
                context.replication.applied(index.entry(), patience).await;
                if expected.is_some() {
                    return Err(conflict(context.replication.view().configuration().security()));
                }
            }
            (Outcome::Rejected(reason), _) => {
                return Err(refused(refusal::code(reason), &reason.to_string(), None));
            }
            (_, index) => {
                await_connected_sessions(context, index, patience).await?;
                let version = made(&context.replication.view()).map_or(version + 1, |it| it.0);
                return Ok(Answer::SecurityChanged(version));
            }
        }
    }
    let text = "the configuration keeps being changed by other clients; try again";
    Err(refused(ErrorCode::Overloaded, text, Some(refusal::RETRY_MS)))
}

fn parse(script: &str) -> Result<Script, Answer> {
    if script.len() > limits::SCRIPT_BYTES_MAX {
        let limit = limits::SCRIPT_BYTES_MAX;
        let text =
            format!("a script can have at most {limit} bytes, but this one has {}", script.len());
        return Err(refused(ErrorCode::TooMany, &text, None));
    }
    Script::parse(&with_line_feeds(script)).map_err(|error| invalid(&error))
}

/// Checks and returns the store that results when the principal `by` applies a script.
fn check_result(
    script: &Script,
    store: &SecurityStore,
    replaces: bool,
    by: &str,
) -> Result<SecurityStore, Answer> {
    let changed = if replaces { store.replaced(script, by) } else { store.changed(script, by) };
    let changed = changed.map_err(|error| invalid(&error))?;
    changed
        .check_holders(script, store)
        .and_then(|()| changed.check_locks(script, store, by))
        .and_then(|()| changed.check_role_names(script, store))
        .and_then(|()| changed.check_subjects(script, store))
        .and_then(|()| if replaces { changed.check_named_roles(script, store) } else { Ok(()) })
        .map_err(|error| invalid(&error))?;
    // Otherwise no node could start from a snapshot of it.
    if !changed.is_restorable() {
        let text = "the rules could not be restored from their own text; nothing was changed";
        return Err(refused(ErrorCode::Internal, text, None));
    }
    Ok(changed)
}

/// Refuses a change during which connected sessions would miss messages that they may read both before and after it.
async fn check_readers(
    context: &GatewayContext,
    view: Box<Machine>,
    change: ChangeSecurity,
    script: &Script,
) -> Result<(), Answer> {
    let find = move || view.role_given_too_late(change);
    let found = context.supervisor.blocking("check of a script", find).await;
    let found = found.map_err(|_| refused(ErrorCode::NotReady, "the node is stopping", None))?;
    let Some(role) = found else { return Ok(()) };
    let name = quoted(&role);
    let first = script.statements.iter().find(|it| it.statement.to_string().contains(&name));
    let (line, column) = first.map_or((1, 1), |it| (it.line, it.column));
    Err(invalid(&ScriptError { line, column, problem: Problem::InterruptsReaders(role) }))
}

/// Leaves out the tokens that the store does not have: an old version may have had them, and they were revoked since.
fn leave_out_revoked(script: &mut Script, store: &SecurityStore) {
    script.statements.retain(|line| match &line.statement {
        Statement::AddToken { hash, .. } => store.token(&hash.to_lowercase()).is_some(),
        _ => true,
    });
}

/// Makes each `remove token` name the hash of its token. A token itself must not get into the log.
fn find_tokens(
    script: &mut Script,
    store: &SecurityStore,
    must_exist: bool,
) -> Result<(), ScriptError> {
    for ScriptLine { line, column, statement } in &mut script.statements {
        let Statement::RemoveToken(text) = statement else { continue };
        let of_token = Secret::read(text).map(|secret| hexadecimal(&secret.hash()));
        let mut hashes = of_token.into_iter().chain([text.to_lowercase()]);
        match hashes.find(|hash| store.token(hash).is_some()) {
            Some(hash) => *text = hash,
            None if must_exist => {
                return Err(ScriptError {
                    line: *line,
                    column: *column,
                    problem: Problem::NoSuchToken,
                });
            }
            None => {}
        }
    }
    Ok(())
}

/// Checks certificates and keys, replaces passwords by their hashes, and leaves out what was only to be verified.
async fn prepare(
    context: &Arc<GatewayContext>,
    script: &mut Script,
    store: &SecurityStore,
    check: bool,
) -> Result<(), Answer> {
    let level = context.replication.view().configuration().feature_level();
    let mut hashed = 0;
    for ScriptLine { line, column, statement } in &mut script.statements {
        let problem = |problem| invalid(&ScriptError { line: *line, column: *column, problem });
        match statement {
            Statement::AddPrincipal { password, .. } | Statement::SetPassword { password, .. } => {
                let plain = match password {
                    Password::Plain(plain) => plain,
                    Password::Hash(hash) if is_usable(hash) => continue,
                    Password::Hash(_) => return Err(problem(Problem::UnusableHash)),
                };
                hashed += 1;
                if hashed > PASSWORDS_MAX {
                    let (what, limit) = ("passwords in clear text in each script", PASSWORDS_MAX);
                    return Err(problem(Problem::TooMany { what, limit }));
                }
                // A script that is only checked needs a hash, and not the time that a real one takes.
                let hash =
                    if check { "$argon2id$".to_owned() } else { hash(context, plain).await? };
                *password = Password::Hash(hash);
            }
            Statement::SetSafeguard { is_enabled: false, .. } => {
                return Err(problem(Problem::SafeguardDisabled));
            }
            new if level < new.feature_level() => {
                let text = format!(
                    "line {line}: this statement needs feature level {}; upgrade all nodes first",
                    new.feature_level()
                );
                return Err(refused(ErrorCode::FeatureLevel, &text, None));
            }
            Statement::TrustAuthority { authority, .. } => check_authority(&authority.certificate)
                .map_err(|reason| problem(Problem::Unusable { what: "certificate", reason }))?,
            Statement::TrustIssuer { issuer, .. } => check_issuer(issuer)
                .map_err(|reason| problem(Problem::Unusable { what: "issuer", reason }))?,
            Statement::VerifyPassword { name, password } => {
                let stored = store.principal(name).map(|principal| principal.password.as_str());
                let supervisor = &context.supervisor;
                match context.credentials.passwords.check(supervisor, stored, password).await {
                    Verdict::Right => {}
                    Verdict::Wrong => return Err(problem(Problem::WrongPassword(name.clone()))),
                    Verdict::Busy => return Err(busy(&NotHashed::Busy)),
                }
            }
            _ => {}
        }
    }
    let is_change = |line: &ScriptLine| !matches!(line.statement, Statement::VerifyPassword { .. });
    script.statements.retain(is_change);
    Ok(())
}

/// The hash of a new password.
pub(super) async fn hash(context: &GatewayContext, password: &str) -> Result<String, Answer> {
    let hashed = context.credentials.passwords.hash(&context.supervisor, password).await;
    hashed.map_err(|error| busy(&error))
}

fn busy(error: &NotHashed) -> Answer {
    let (code, retry_ms) = match error {
        NotHashed::Illegal => (ErrorCode::TooMany, None),
        NotHashed::Busy => (ErrorCode::Overloaded, Some(refusal::RETRY_MS)),
    };
    refused(code, &error.to_string(), retry_ms)
}

fn invalid(error: &ScriptError) -> Answer {
    refused(ErrorCode::InvalidScript, &error.to_string(), None)
}

fn conflict(security: &VersionedStore) -> Answer {
    let by = security.revisions().next_back().map_or("", |newest| &newest.principal);
    let by = if by.is_empty() { "the cluster" } else { by };
    let text = format!("it has version {} now, made by {by}", security.version());
    refused(ErrorCode::ConfigurationConflict, &text, None)
}

/// The rules of a version. Hashes of passwords are shown only to those who can change them.
pub(super) fn rules(reader: &Reader, view: &Machine, page: RulesPage) -> Result<Answer, Answer> {
    let security = view.configuration().security();
    let version = page.version.unwrap_or_else(|| security.version());
    let store = security.at(version).ok_or_else(|| {
        let first = security.revisions().next().map_or(0, |first| first.version - 1);
        let text = format!("versions {first} to {} can be read, not {version}", security.version());
        refused(ErrorCode::HistoryPurged, &text, None)
    })?;
    let rules = shown(reader, store.to_effective_script());
    let from = usize::try_from(page.from).unwrap_or(usize::MAX);
    let (mut script, mut next) = (String::new(), None);
    for (place, rule) in (0_u32..).zip(rules.lines()).skip(from) {
        if script.len() >= RULES_BYTES {
            next = Some(place);
            break;
        }
        script.push_str(rule);
        script.push('\n');
    }
    Ok(Answer::SecurityRules(SecurityRules { version, script, next }))
}

/// The changes that are kept.
pub(super) fn revisions(reader: &Reader, view: &Machine) -> Answer {
    let listed = |revision: &Revision| SecurityRevision {
        version: revision.version,
        index: revision.at,
        wall_time_ms: revision.wall_time_ms,
        principal: revision.principal.clone(),
        replaces: revision.replaces,
        script: shown(reader, Script::parse(&revision.script).unwrap_or_default()),
    };
    let revisions = view.configuration().security().revisions().map(listed).collect();
    Answer::SecurityRevisions { revisions }
}

fn shown(reader: &Reader, script: Script) -> String {
    match reader.rights.may_globally(GlobalPermission::ModifySecurity) {
        true => script.to_string(),
        false => script.without_secrets().to_string(),
    }
}

/// Whether a principal may do something, and why.
pub(super) fn decide(view: &Machine, question: &PermissionQuestion) -> Result<Answer, Answer> {
    let PermissionQuestion { principal, permission, path } = question;
    let store = view.configuration().security().store();
    let roles = store.assumed_roles_of(principal).ok_or_else(|| {
        if !store.has_control_handlers() {
            return no_such_principal(principal);
        }
        let text = format!(
            "there is no principal {principal:?} in the rules. For a user of an authentication handler, pass the roles \
             that the handler gives with --role; `quorate sessions show ID` lists those of a session"
        );
        refused(ErrorCode::NoSuchPrincipal, &text, None)
    })?;
    let identity = Identity::named(principal, &roles);
    let path = match path.as_deref() {
        None | Some("") => String::new(),
        Some(path) => TopicPath::parse(path)
            .map_err(|error| refused(ErrorCode::InvalidPath, &error.to_string(), None))?
            .to_string(),
    };
    let global = GlobalPermission::named(permission);
    let (permitted, rule) = match (global, PathPermission::named(permission)) {
        (Some(permission), _) => store.explain_global(&roles, permission),
        (None, Some(permission)) => store.explain_for(identity, permission, &path),
        (None, None) => {
            let global = GlobalPermission::ALL.iter().map(|one| one.name());
            let all: Vec<_> =
                global.chain(PathPermission::ALL.iter().map(|one| one.name())).collect();
            let text = format!("{permission} is not a permission; these are: {}", all.join(", "));
            return Err(refused(ErrorCode::NoSuchPermission, &text, None));
        }
    };
    let exceptions = match (PathPermission::named(permission), path.as_str()) {
        (Some(permission), "") => store.rights_of(identity).exceptions(permission),
        _ => 0,
    };
    let rule = match exceptions {
        0 => rule.to_string(),
        1 => format!("{rule}; 1 path has a rule that decides otherwise"),
        _ => format!("{rule}; {exceptions} paths have rules that decide otherwise"),
    };
    Ok(Answer::Decided(PermissionDecision { permitted, rule, roles }))
}

fn no_such_principal(principal: &str) -> Answer {
    refused(ErrorCode::NoSuchPrincipal, &format!("there is no principal {principal:?}"), None)
}

/// Changes the password of a principal that exists. A misspelt name must not create one.
pub(super) async fn set_password(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    name: &str,
    hash: String,
    patience: Duration,
) -> Result<Answer, Answer> {
    let view = context.replication.view();
    if view.configuration().security().store().principal(name).is_none() {
        let text = format!(
            "there is no principal {name:?}; create it with its roles, by the statement `add principal` of a security script"
        );
        return Err(refused(ErrorCode::NoSuchPrincipal, &text, None));
    }
    drop(view);
    let statement =
        Statement::SetPassword { name: name.to_owned(), password: Password::Hash(hash) };
    apply(context, reader, statement.to_string(), patience).await
}

/// Lets anonymous clients connect, or not.
pub(super) async fn set_anonymous(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    allowed: bool,
    patience: Duration,
) -> Result<Answer, Answer> {
    let view = context.replication.view();
    let policy = if allowed { AnonymousPolicy::Allow } else { AnonymousPolicy::Deny };
    let store = view.configuration().security().store();
    if store.anonymous() == policy {
        return Ok(Answer::Configured);
    }
    let statement = Statement::Anonymous { policy, roles: store.allowed_roles().to_vec() };
    drop(view);
    apply(context, reader, statement.to_string(), patience).await
}

/// Applies a script to the rules on behalf of the reader.
pub(super) async fn apply(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    script: String,
    patience: Duration,
) -> Result<Answer, Answer> {
    let change = SecurityChange {
        id: 0,
        script,
        replaces: false,
        expected: None,
        check: false,
        warns: None,
    };
    Box::pin(self::change(context, reader, &change, patience)).await?;
    Ok(Answer::Configured)
}

/// Records after a number. Without one it waits as long as the request asks for, at most `patience`, and not while the
/// node stops.
pub(super) async fn audit(
    context: &Arc<GatewayContext>,
    page: &AuditPage,
    patience: Duration,
) -> Answer {
    let wait = Duration::from_millis(page.wait_ms.into()).min(patience / 2);
    let waits_until = context.clock.now() + wait;
    let mut applied = context.replication.journal().applied();
    let mut stop = context.supervisor.stop_signal();
    loop {
        applied.borrow_and_update();
        let view = context.replication.view();
        let records = view.configuration().audit().after(page.after, AUDIT_EVENTS_MAX);
        drop(view);
        let is_over = context.clock.now() >= waits_until || stop.is_stopped();
        if !records.is_empty() || is_over {
            let events = records.iter().map(|record| AuditEvent {
                number: record.number,
                index: record.at,
                wall_time_ms: record.wall_time_ms,
                act: record.note.act.as_str().to_owned(),
                principal: record.note.principal.clone(),
                address: record.note.address.clone(),
                what: record.note.text.clone(),
                count: record.note.count,
            });
            return Answer::Audit { events: events.collect() };
        }
        tokio::select! {
            _ = applied.changed() => {}
            () = stop.stopped() => {}
            () = tokio::time::sleep_until(waits_until) => {}
        }
    }
}

/// Makes a token; the log gets its hash.
pub(super) async fn add_token(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    asked: &TokenRequest,
    patience: Duration,
) -> Result<Answer, Answer> {
    let view = context.replication.view();
    if view.configuration().security().store().principal(&asked.principal).is_none() {
        return Err(no_such_principal(&asked.principal));
    }
    drop(view);
    let secret = Secret::draw().map_err(|error| {
        refused(ErrorCode::Internal, &error.to_string(), Some(refusal::RETRY_MS))
    })?;
    let now_ms = context.clock.wall_ms();
    let until_ms = now_ms.saturating_add(asked.valid_ms.min(TOKEN_MS_MAX));
    let statement = Statement::AddToken {
        hash: hexadecimal(&secret.hash()),
        principal: asked.principal.clone(),
        until_ms,
    };
    // Expired tokens are removed to make room.
    let view = context.replication.view();
    let expired = view.configuration().security().store().expired_tokens(now_ms).take(EXPIRED_MAX);
    let expired = expired.map(|hash| Statement::RemoveToken(hash.to_owned()).to_string());
    let script: Vec<String> = expired.chain([statement.to_string()]).collect();
    drop(view);
    apply(context, reader, script.join("\n"), patience).await?;
    Ok(Answer::Token { token: hexadecimal(&secret.reveal()), until_ms })
}
