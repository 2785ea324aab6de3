//! Lets the leader close the sessions whose tokens or certificates were signed with a key that their issuer or
//! authority no longer has.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use super::key_set::{Key, KeySet};
use crate::certificates::Device;
use crate::context::GatewayContext;
use quorate_domain::command::{CloseSession, Command};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::session::profile::SIGNING_KEY;
use quorate_domain::session::record::Session;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Polls between two searches while nothing changes. They find logins that were in progress during a withdrawal.
const POLLS_PER_SEARCH: u64 = 30;
const CLOSED_AT_ONCE: usize = 64;
const PATIENCE: Duration = Duration::from_secs(5);

/// Runs for as long as the node does.
pub(super) async fn run(context: &GatewayContext) {
    let mut searched = None;
    for poll in 0_u64.. {
        tokio::time::sleep(POLL_INTERVAL).await;
        let state = keys_version(context).map(|version| (version, poll / POLLS_PER_SEARCH));
        if std::mem::replace(&mut searched, state) == state || state.is_none() {
            continue;
        }
        let view = context.replication.view();
        let now_ms = context.clock.wall_ms();
        let found =
            context.supervisor.blocking("withdrawn keys", move || search(&view, now_ms)).await;
        for page in found.unwrap_or_default().chunks(CLOSED_AT_ONCE) {
            let closing: Vec<_> = page.iter().map(|session| close(context, *session)).collect();
            if join_all(closing).await.contains(&false) {
                searched = None;
                break;
            }
        }
    }
}

/// A value that changes with the keys of any issuer or authority; `None` if this node has nothing to search for.
fn keys_version(context: &GatewayContext) -> Option<(u64, Option<u64>)> {
    let view = context.replication.shared_view();
    let rules = view.configuration().security();
    let changed_ms = rules.logins().key_sets().map(|(_, set)| set.changed_ms).max();
    let store = rules.store();
    let has_providers = store.issuers().next().is_some() || store.authorities().next().is_some();
    let is_needed = context.replication.is_leader() && has_providers;
    is_needed.then(|| (rules.version(), changed_ms))
}

fn search(view: &Machine, now_ms: u64) -> Vec<SessionId> {
    let configuration = view.configuration();
    let store = configuration.security().store();
    let of_authorities =
        store.authorities().map(|(name, it)| (name, Device::signing_keys(&it.certificate)));
    let current: BTreeMap<&str, Vec<String>> = (store.issuers())
        .filter_map(|(name, _)| {
            let set = KeySet::parse(configuration.keys_of(name)?).ok()?;
            Some((name, set.named(None).into_iter().map(Key::fingerprint).collect()))
        })
        .chain(of_authorities)
        .collect();
    let withdrawn = |session: &Session| {
        let keys = current.get(session.principal().split_once(':')?.0)?;
        let key = session.properties().get(SIGNING_KEY)?;
        // An MQTT session outlives its token, and must survive an ordinary rotation while its device is away.
        (!keys.iter().any(|it| it == key) && session.profile().valid_until_ms()? > now_ms)
            .then(|| session.id())
    };
    view.sessions().iter().filter_map(withdrawn).collect()
}

async fn close(context: &GatewayContext, session: SessionId) -> bool {
    let command =
        Command::CloseSession(CloseSession { session, reason: CloseReason::CredentialsExpired });
    context.replication.propose(&command, PATIENCE).await.is_ok()
}
