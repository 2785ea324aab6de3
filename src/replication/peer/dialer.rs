//! Dials one address for as long as the mesh lives.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::acceptor::refuse;
use super::connection_rules::MeshEvent;
use super::connection_table::Shared;
use super::error::Refusal;
use super::handshake::{Failure, certified_name, greet};
use super::link::{self, Link};
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_runtime::resolver::{LOOK_UP_TIME_MAX, LOOK_UP_TIME_USUAL, Resolved, Resolver};
use quorate_runtime::telemetry::{event, metrics};
use quorate_transport::tls::ANY_NODE;
use quorate_transport::{Closed, ConnectError};

/// Minimum pause before an address is dialled again. Constant on purpose: a peer that returns after
/// an hour is found as quickly as one that returns after a second.
const PAUSE_MS_MIN: u64 = 100;
/// Varies by node, address and round, so that the members do not dial in step.
const PAUSE_SPREAD_MS: u64 = 50;
/// Added by the higher name of a pair: usually the lower one, whose connection would win, connects
/// first and the second connection is never made.
const YIELD_MS: u64 = 50;
/// The pause after a refusal whose reason is not likely to pass soon.
const REFUSED_PAUSE_MS: u64 = 500;
/// Time limit of an unanswered dial; a node that starts meanwhile is dialled again after it.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two checks whether a host name still leads to the node that was found there.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

/// Result of an attempt.
enum Attempt {
    /// The peer is connected, by this attempt or another connection.
    Reached(NodeName),
    /// The address is this node's own.
    Ourselves,
    /// The peer refused, or this node did.
    Refused(Refusal),
    /// No node answered, or none that is trusted.
    Failed(DialFailure),
}

/// Why an address could not be reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum DialFailure {
    #[error("the host name cannot be resolved")]
    Unresolved,
    #[error("{error}{}", cause(.error))]
    Connect { error: ConnectError },
    #[error("its certificate does not name exactly one node")]
    NoName,
    #[error("{0}")]
    Closed(Closed),
}

fn cause(error: &ConnectError) -> String {
    std::error::Error::source(error).map(|source| format!(": {source}")).unwrap_or_default()
}

/// Dials until the mesh stops or an IP address turns out to be this node's own. Pauses while the peer
/// last found there is connected, by any connection, unless a host name leads elsewhere by now.
pub(super) async fn run(shared: Arc<Shared>, address: NodeAddress, hint: Option<NodeName>) {
    let mut stop = shared.supervisor.stop_signal();
    tokio::select! {
        () = stop.stopped() => {}
        () = dial_forever(&shared, &address, hint) => {}
    }
}

async fn dial_forever(shared: &Arc<Shared>, address: &NodeAddress, hint: Option<NodeName>) {
    let mut peer = hint;
    let mut complaint = None;
    let mut socket = None;
    for round in 0_u64.. {
        if let Some(peer) = &peer {
            tokio::select! {
                biased;
                () = shared.disconnected(peer) => {}
                () = leads_elsewhere(&shared.resolver, address, socket) => {}
            }
        }
        let mut pause_ms = pause_ms(&shared.name, peer.as_ref(), address, round);
        let worked = peer.as_ref().and_then(|peer| shared.last_remote(peer));
        let found = resolve(&shared.resolver, address, worked).await;
        socket = in_turn(&found, shared.endpoint.local_address(), round);
        let attempt = match socket {
            Some(socket) => {
                shared.resolved(address, shared.with_zone(socket));
                attempt(shared, socket).await
            }
            None => Attempt::Failed(DialFailure::Unresolved),
        };
        shared.dialed(address, !matches!(attempt, Attempt::Failed(_)));
        match attempt {
            Attempt::Reached(name) => {
                peer = Some(name);
                complaint = None;
                // Pauses at the top of the loop.
            }
            Attempt::Ourselves if address.socket().is_some() => return,
            Attempt::Ourselves => {
                peer = None;
                leads_elsewhere(&shared.resolver, address, socket).await;
            }
            Attempt::Refused(refusal) => {
                complaint = None;
                if !matches!(refusal, Refusal::Duplicate | Refusal::Superseded | Refusal::Stopping)
                {
                    pause_ms += REFUSED_PAUSE_MS;
                }
            }
            Attempt::Failed(failure) => {
                metrics::peer_dial_failed();
                if complaint.as_ref() != Some(&failure) {
                    tracing::info!(
                        event = event::PEER_UNREACHABLE,
                        %address,
                        reason = %failure,
                        "peer cannot be reached"
                    );
                    let reason = failure.to_string();
                    shared.emit(MeshEvent::Unreachable { address: address.clone(), reason });
                    complaint = Some(failure);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}

/// Completes when a host name no longer resolves to `dialed`. Where addresses are reused, as those of containers are, an
/// outdated answer leads to another node than the one with that name, or to this one.
async fn leads_elsewhere(resolver: &Resolver, address: &NodeAddress, dialed: Option<SocketAddr>) {
    let Some(dialed) = dialed.filter(|_| address.socket().is_none()) else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(RESOLVE_INTERVAL).await;
        let found = resolver.look_up(address.host(), address.port(), LOOK_UP_TIME_MAX).await;
        if let Resolved::Current(found) = found
            && !found.contains(&dialed)
        {
            return;
        }
    }
}

/// One attempt at an address that may be outdated already, so a failure is no news for the operator.
pub(super) async fn dial_once(shared: &Arc<Shared>, socket: SocketAddr) {
    if let Attempt::Failed(failure) = attempt(shared, socket).await {
        metrics::peer_dial_failed();
        tracing::debug!(%socket, reason = %failure, "a reported address cannot be reached");
    }
}

async fn attempt(shared: &Arc<Shared>, socket: SocketAddr) -> Attempt {
    let socket = shared.with_zone(socket);
    let dialed = shared.endpoint.connect(socket, ANY_NODE, &shared.dial_tls, DIAL_TIMEOUT).await;
    let connection = match dialed {
        Ok(connection) => connection,
        Err(error) => return Attempt::Failed(DialFailure::Connect { error }),
    };
    let Some(peer) = certified_name(&connection) else {
        let refusal = Refusal::CertificateName;
        shared.refused(socket, None, refusal, None);
        refusal.close(&connection);
        return Attempt::Failed(DialFailure::NoName);
    };
    let Some(claim) = shared.claim_dial(&peer) else {
        Refusal::Duplicate.close(&connection);
        return Attempt::Reached(peer);
    };
    // Before the hello is sent: later changes are sent on the control lane.
    let ours = shared.hello.subscribe();
    let greeted = async {
        let greeting = greet(shared, &connection, &peer).await?;
        shared.check_current(&greeting.theirs).await;
        let number =
            shared.take_place(&connection, &greeting.theirs, true).map_err(Failure::RefusedHere)?;
        Ok(Link { connection: connection.clone(), number, greeting, ours })
    }
    .await;
    drop(claim);
    match greeted {
        Ok(link) => {
            let task = link::run(Arc::clone(shared), link);
            shared.supervisor.spawn(format!("peer link {peer}"), task);
            Attempt::Reached(peer)
        }
        Err(failure) => {
            refuse(shared, &connection, Some(&peer), &failure);
            match failure.refusal() {
                Some((Refusal::Itself, _)) => Attempt::Ourselves,
                Some((refusal, _)) => Attempt::Refused(refusal),
                None => Attempt::Failed(match failure {
                    Failure::Closed(closed) => DialFailure::Closed(closed),
                    Failure::RefusedHere(_) | Failure::GivenUp => DialFailure::NoName,
                }),
            }
        }
    }
}

/// The socket addresses to dial for `address`. While its look-up is slow or fails, the one that `worked` last is among them.
async fn resolve(
    resolver: &Resolver,
    address: &NodeAddress,
    worked: Option<SocketAddr>,
) -> Vec<SocketAddr> {
    let patience = if worked.is_some() { LOOK_UP_TIME_USUAL } else { LOOK_UP_TIME_MAX };
    let mut found = match resolver.resolve(address.host(), address.port(), patience).await {
        Resolved::Current(found) => return found,
        other => other.into_addresses(),
    };
    let is_listed = |worked: &SocketAddr| {
        found
            .iter()
            .any(|one| one.ip() == worked.ip().to_canonical() && one.port() == worked.port())
    };
    let unlisted = worked.filter(|worked| !is_listed(worked));
    found.extend(unlisted);
    found
}

/// One of these that a socket at `local` can reach; a different one each round.
fn in_turn(found: &[SocketAddr], local: SocketAddr, round: u64) -> Option<SocketAddr> {
    let mut reachable = found.iter().copied().filter(|socket| local.is_ipv6() || socket.is_ipv4());
    let turn = usize::try_from(round).unwrap_or(0).checked_rem(reachable.clone().count())?;
    reachable.nth(turn)
}

/// The pause before the next round. It differs by node, address and round, and is not random, so
/// that a simulated run can be repeated.
fn pause_ms(ours: &NodeName, peer: Option<&NodeName>, address: &NodeAddress, round: u64) -> u64 {
    let spread = xxh3_64_with_seed(address.as_str().as_bytes(), round)
        ^ xxh3_64_with_seed(ours.as_str().as_bytes(), round);
    let yielding = if peer.is_some_and(|peer| peer < ours) { YIELD_MS } else { 0 };
    PAUSE_MS_MIN + spread % PAUSE_SPREAD_MS + yielding
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_short_and_spread() {
        let ours = NodeName::parse("n2").unwrap();
        let (lower, higher) = (NodeName::parse("n1").unwrap(), NodeName::parse("n3").unwrap());
        let address = NodeAddress::parse("127.0.0.1:7401").unwrap();
        let pauses: Vec<u64> =
            (0..100).map(|round| pause_ms(&ours, Some(&higher), &address, round)).collect();
        assert!(pauses.iter().all(|pause| (100..150).contains(pause)));
        assert!(pauses.iter().collect::<std::collections::BTreeSet<_>>().len() > 20);
        let yielding = pause_ms(&ours, Some(&lower), &address, 0);
        assert_eq!(yielding, pauses[0] + YIELD_MS);
    }

    #[test]
    fn addresses_of_the_family_of_the_socket_are_dialled_in_turn() {
        let found: [SocketAddr; 3] =
            ["[::1]:7", "127.0.0.1:7", "127.0.0.2:7"].map(|text| text.parse().unwrap());
        let [v6, first, second] = found;
        let turns = |local| [0, 1, 2].map(|round| in_turn(&found, local, round).unwrap());
        assert_eq!((turns(first), turns(v6)), ([first, second, first], found));
        assert_eq!(in_turn(&[v6], first, 0), None);
    }
}
