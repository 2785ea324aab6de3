//! Runs the bootstrap: publishes this node's phase, reads the phases of the others, and stores each
//! phase before it is published.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::sync::broadcast;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::background::waiting::Waiting;
use crate::bootstrap::phase::BootstrapPhase;
use crate::bootstrap::rules::{Next, Own, Seen, decide, founders, missing_links};
use crate::cluster::list;
use crate::consensus::raft_codec::{CodecError, need, take_flag};
use crate::directory::data_dir::{Directory, random};
use crate::directory::former_member::FormerMember;
use crate::error::StartError;
use crate::log_state::storage::when_there_is_space;
use crate::members::join::{Applicant, ask_to_join};
use crate::peer::{Mesh, MeshEvent, Peers, Refusal};
use crate::settings::{Formation, Switches};
use quorate_domain::id::{ClusterId, NodeId};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::event;

/// A name counts as taken when it has been refused for this long: a node whose directory was wiped
/// is refused until the connections of its predecessor have timed out.
const NAME_IN_USE_PATIENCE: Duration = Duration::from_secs(3);

/// Pause before a node that cannot join yet asks again.
const JOIN_AGAIN: Duration = Duration::from_secs(1);

/// Interval at which the missing founders are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const VERSION: u8 = 1;
/// Of a node that joins.
const VERSION_THAT_JOINS: u8 = 2;

/// Replication's part of a hello: `version u8 · cut u8 · phase`. The version says whether it `joins`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HelloExtension {
    /// The end of this node's log was cut, and the missing entries have not been replaced.
    pub(crate) cut: bool,
    /// It forms no cluster, and waits for one that it can join: no peer counts it as a founder.
    pub(crate) joins: bool,
    pub(crate) phase: BootstrapPhase,
}

impl HelloExtension {
    pub(crate) fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(128);
        buffer.put_u8(if self.joins { VERSION_THAT_JOINS } else { VERSION });
        buffer.put_u8(u8::from(self.cut));
        self.phase.put(&mut buffer);
        buffer.freeze()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Result<Self, CodecError> {
        need(&bytes, 2, "introduction")?;
        let version = bytes.get_u8();
        if ![VERSION, VERSION_THAT_JOINS].contains(&version) {
            let value = u64::from(version);
            return Err(CodecError::Illegal { what: "hello extension version", value });
        }
        let cut = take_flag(&mut bytes, "cut flag")?;
        let joins = version == VERSION_THAT_JOINS;
        Ok(Self { cut, joins, phase: BootstrapPhase::take(&mut bytes)? })
    }
}

/// Changes what replication adds to this node's hello.
pub(crate) fn change_extension(mesh: &Mesh, change: impl FnOnce(&mut HelloExtension)) {
    mesh.change_hello(|hello| {
        if let Ok(mut extension) = HelloExtension::decode(hello.extra.clone()) {
            change(&mut extension);
            extend_hello(hello, &extension);
        }
    });
}

/// Adds this node's phase to its hello.
pub(crate) fn extend_hello(hello: &mut Hello, extension: &HelloExtension) {
    hello.extra = extension.encode();
    if let BootstrapPhase::Formed { roster, .. } = &extension.phase {
        hello.cluster = Some(roster.cluster);
        hello.node = roster.id(&hello.name);
    }
}

/// Waits until this node belongs to a formed cluster, without a time limit.
pub(crate) async fn form_cluster(
    directory: &mut Directory,
    mesh: &Mesh,
    formation: Formation,
    feature_level: FeatureLevel,
    waiting: &Waiting,
    clock: Clock,
) -> Result<(), StartError> {
    let expect = formation.founders();
    let former = FormerMember::read(&directory.disk, &directory.dir);
    let own = Own { name: mesh.name().clone(), nonce: directory.nonce(), expect };
    let mut peers = mesh.watch_peers();
    let mut events = mesh.events();
    let mut refused_since = None;
    let (started, mut refusals) = (clock.now(), 0);
    loop {
        let seen = seen(&peers.current());
        let seed = random::<32>()?;
        let mut count = 0_u64;
        let mut draw = || {
            count += 1;
            xxh3_64_with_seed(&seed, count)
        };
        // A cluster of one must not be formed beside the one that a seed belongs to.
        let may_be_known = seen.is_empty() && expect == Some(1);
        let is_early = may_be_known && clock.since(started) < mesh.search_time();
        let next = if refused_since.is_some() || is_early {
            Next::Wait
        } else {
            decide(&own, directory.phase(), &seen, &mut draw)
        };
        match next {
            Next::Store(phase) => {
                if enter(directory, mesh, phase, expect.is_none(), waiting, clock).await? {
                    return Ok(());
                }
            }
            Next::Join(first) => {
                let member = member_to_ask(&seen, refusals).unwrap_or(&first);
                let applicant = Applicant { replica: formation.replica, feature_level, former };
                match ask_to_join(mesh, member, applicant, clock).await {
                    Ok(roster) => {
                        let phase = BootstrapPhase::Formed { roster, begun: false };
                        enter(directory, mesh, phase, true, waiting, clock).await?;
                        return Ok(());
                    }
                    Err(reason) => {
                        refusals += 1;
                        let text = format!("to join the cluster: {reason}");
                        waiting.set(clock, Some(text));
                        tokio::time::sleep(JOIN_AGAIN).await;
                    }
                }
            }
            Next::Refuse(fault) => return Err(fault.into()),
            Next::Wait => {
                waiting.set(clock, Some(founders_missing(mesh, expect, &seen)));
                tokio::select! {
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                    changed = peers.changed() => {
                        changed.map_err(|_| StartError::Stopped)?;
                        refused_since = None;
                    }
                    event = events.recv() => check_refusal(event, mesh, &mut refused_since, clock)?,
                }
            }
        }
    }
}

/// After each refusal another member: one may be cut off from the others.
fn member_to_ask(seen: &BTreeMap<NodeName, Seen>, refusals: usize) -> Option<&NodeName> {
    let members = seen.iter().filter(|(_, peer)| peer.cluster.is_some());
    let members: Vec<&NodeName> = members.map(|(name, _)| name).collect();
    members.get(refusals % members.len().max(1)).copied()
}

/// Stores a phase once the disk has space, then publishes it. Returns whether the node belongs to a formed cluster now.
async fn enter(
    directory: &mut Directory,
    mesh: &Mesh,
    phase: BootstrapPhase,
    only_joins: bool,
    waiting: &Waiting,
    clock: Clock,
) -> Result<bool, StartError> {
    tracing::info!(event = event::PLEDGE_GIVEN, phase = phase_name(&phase), "bootstrap");
    let store = || {
        let stored = directory.store_phase(phase.clone(), mesh.name());
        if stored.as_ref().is_err_and(StartError::is_disk_full) {
            waiting.set(clock, Some("space on its disk (Q-104)".to_owned()));
        }
        std::future::ready(stored)
    };
    when_there_is_space(StartError::is_disk_full, store).await?;
    let joins = only_joins && phase == BootstrapPhase::Empty;
    let extension = HelloExtension { cut: false, joins, phase };
    mesh.change_hello(|hello| extend_hello(hello, &extension));
    let BootstrapPhase::Formed { roster, .. } = extension.phase else { return Ok(false) };
    let cluster = roster.cluster;
    tracing::info!(event = event::CLUSTER_FOUNDED, %cluster, "this node belongs to a cluster");
    Ok(true)
}

/// The nodes that the bootstrap is waiting for, as text.
fn founders_missing(mesh: &Mesh, expect: Option<usize>, seen: &BTreeMap<NodeName, Seen>) -> String {
    let Some(expect) = expect else {
        let silent = mesh.unanswered();
        let text = "a member of the cluster that this node is to join";
        return match silent.is_empty() {
            true => text.to_owned(),
            false => format!("{text}; no answer from {}", list(silent)),
        };
    };
    let others: Vec<&NodeName> = founders(seen).map(|(name, _)| name).collect();
    let count = others.len() + 1;
    let here = list(std::iter::once(mesh.name()).chain(others));
    let mut text = format!("{count} of {expect} founders connected ({here})");
    let silent = mesh.unanswered();
    if !silent.is_empty() {
        text += &format!(", no answer from {}", list(silent));
    }
    for (one, other) in missing_links(seen) {
        text += &format!(", {one} and {other} cannot reach each other");
    }
    text + "; the cluster is formed once all are connected to each other"
}

/// Fails if a peer refuses this node for good: it replicates something else, or it has refused the node's name for
/// [`NAME_IN_USE_PATIENCE`].
fn check_refusal(
    event: Result<MeshEvent, broadcast::error::RecvError>,
    mesh: &Mesh,
    refused_since: &mut Option<Instant>,
    clock: Clock,
) -> Result<(), StartError> {
    let Ok(MeshEvent::Refused { refusal, by_us: false, message, .. }) = event else {
        return Ok(());
    };
    let name = mesh.name().clone();
    match refusal {
        Refusal::OtherSwitches => {
            let switches = mesh.hello().switches.unwrap_or_else(|| Switches::default().to_string());
            Err(StartError::OtherSwitches { name, switches, message })
        }
        Refusal::NameInUse => {
            let since = *refused_since.get_or_insert_with(|| clock.now());
            if clock.since(since) >= NAME_IN_USE_PATIENCE {
                return Err(StartError::NameInUse { name, message });
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The connected peers as the rules see them; a peer with an unreadable extension is left out.
fn seen(peers: &Peers) -> BTreeMap<NodeName, Seen> {
    let connected = peers.iter().filter(|(_, info)| info.connected);
    connected
        .filter_map(|(name, info)| {
            let extension = HelloExtension::decode(info.hello.extra.clone()).ok()?;
            let nonce = info.hello.directory_nonce;
            let cluster = info.hello.cluster;
            let links = info.hello.links.as_ref();
            let links = links.map(|links| links.iter().map(|link| link.name.clone()).collect());
            let HelloExtension { joins, phase, .. } = extension;
            Some((name.clone(), Seen { nonce, cluster, phase, joins, links }))
        })
        .collect()
}

fn phase_name(phase: &BootstrapPhase) -> &'static str {
    match phase {
        BootstrapPhase::Empty => "withdrawn",
        BootstrapPhase::Proposing(_) => "proposing",
        BootstrapPhase::Pledged { .. } => "pledged",
        BootstrapPhase::Formed { .. } => "formed",
    }
}

/// The cluster and this node's id in it, once formed.
pub(crate) fn membership(phase: &BootstrapPhase, name: &NodeName) -> Option<(ClusterId, NodeId)> {
    let BootstrapPhase::Formed { roster, .. } = phase else { return None };
    Some((roster.cluster, roster.id(name)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hello_extensions_come_back_and_keep_their_bytes() {
        for cut in [false, true] {
            let extension = HelloExtension { cut, joins: !cut, phase: BootstrapPhase::Empty };
            let bytes = extension.encode();
            assert_eq!(&bytes[..], &[1 + u8::from(!cut), u8::from(cut), 2, 0]);
            assert_eq!(HelloExtension::decode(bytes), Ok(extension));
        }
        assert!(HelloExtension::decode(Bytes::from_static(&[1, 2, 2, 0])).is_err());
        assert!(HelloExtension::decode(Bytes::from_static(&[3, 0, 2, 0])).is_err());
    }
}
