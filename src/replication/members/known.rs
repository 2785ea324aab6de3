//! What a node remembers of the other members across restarts: their addresses, so that it finds
//! them even if no seed answers, and the newest run of each directory and how far its log reached,
//! so that a copy or an older state of a directory is not accepted in its place.
//!
//! ```text
//! DIR/peers.*   = version u8 · count u8
//!                 · { name length u8 · name · directory nonce u64 · incarnation u64
//!                     · address length u16 · address }*
//!                 · count u8 · { node u64 · incarnation u64 · term u64 · index u64 }*
//! ```
//!
//! The second list, see [`LogEnds`], is missing in version 1.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_storage::MirroredFile;
use quorate_storage::disk::Folder;
use quorate_storage::{Disk, OpenError};

use crate::cluster::Peers;
use crate::consensus::raft_codec::{CodecError, need};
use crate::members::log_ends::LogEnds;
use crate::peer::{KnownPeer, PeerInfo};
use quorate_domain::id::NodeId;
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::LogEnd;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{StopSignal, Supervisor};
use quorate_runtime::telemetry::event;

const NAME: &str = "peers";
const VERSION: u8 = 2;
const WITHOUT_LOG_ENDS: u8 = 1;
/// Pause before another attempt to store the file.
const STORE_AGAIN: Duration = Duration::from_secs(1);
/// Interval at which the log ends of connected members are stored; those of a disconnected one are
/// stored at once.
const LOG_ENDS_EVERY: Duration = Duration::from_secs(10);

/// The file and its content.
#[derive(Debug)]
pub(crate) struct KnownPeers {
    /// `None` when it could not be read: then nothing is stored in this run either.
    file: Option<MirroredFile>,
    known: Vec<KnownPeer>,
    log_ends: Vec<LogEnd>,
}

impl KnownPeers {
    /// Reads the file in a node's directory. If it cannot be read, its content is lost, but the
    /// node starts.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path) -> Self {
        let forgotten = |reason: &dyn std::fmt::Display| {
            tracing::warn!(event = event::PEERS_FORGOTTEN, %reason, "cannot read the stored list of peers");
        };
        let open = || MirroredFile::open_in(Folder::existing(Arc::clone(disk), dir), NAME);
        match open() {
            Ok((file, content)) => {
                let taken = content.map_or_else(|| Ok(Default::default()), take);
                let (known, log_ends) = taken.unwrap_or_else(|error| {
                    forgotten(&error);
                    Default::default()
                });
                Self { file: Some(file), known, log_ends }
            }
            Err(error) => {
                forgotten(&error);
                // Both copies are damaged: without them the next content can be stored.
                let reopens = matches!(error, OpenError::CopiesDamaged { .. })
                    && MirroredFile::quarantine(Arc::clone(disk), dir, NAME).is_ok();
                let opened = reopens.then(|| open().ok());
                let file = opened.flatten().map(|(file, _)| file);
                Self { file, known: Vec::new(), log_ends: Vec::new() }
            }
        }
    }

    pub(crate) fn all(&self) -> &[KnownPeer] {
        &self.known
    }

    pub(crate) fn log_ends(&self) -> &[LogEnd] {
        &self.log_ends
    }

    /// Keeps the file up to date until `stop`, and stores it once more then.
    pub(crate) async fn run(
        mut self,
        peers: Peers,
        log_ends: LogEnds,
        clock: Clock,
        supervisor: Supervisor,
        mut stop: StopSignal,
    ) {
        let mut seen = peers.mesh().watch_peers();
        let mut ends = log_ends.subscribe();
        let mut is_logged = false;
        let mut stops = false;
        let mut stored_at = clock.now();
        loop {
            let now: Vec<KnownPeer> = {
                let (roster, seen) = (peers.roster(), seen.current());
                let members = seen.values().filter(|info| roster.is_member(&info.hello));
                let mut now = updated(&self.known, members);
                if let Some(roster) = peers.roster_view().applied() {
                    now.retain(|peer| roster.member(&peer.name).is_some());
                }
                now
            };
            let now_ends: Vec<LogEnd> = ends.borrow_and_update().values().copied().collect();
            let waits = LOG_ENDS_EVERY.saturating_sub(clock.since(stored_at));
            let is_due = now != self.known
                || (now_ends != self.log_ends
                    && (stops || waits.is_zero() || self.is_last_word(&now_ends, &peers)));
            let mut pause = (self.file.is_some() && now_ends != self.log_ends).then_some(waits);
            if is_due && let Some(mut file) = self.file.take() {
                let content = bytes_of(&now, &now_ends);
                let store = move || {
                    let stored = file.save(&content);
                    (file, stored)
                };
                let Ok((file, stored)) = supervisor.blocking("peers file", store).await else {
                    return;
                };
                self.file = Some(file);
                stored_at = clock.now();
                match stored {
                    Ok(()) => {
                        (self.known, self.log_ends) = (now, now_ends);
                        is_logged = false;
                        pause = None;
                    }
                    Err(fault) => {
                        pause = Some(STORE_AGAIN);
                        if !std::mem::replace(&mut is_logged, true) {
                            tracing::warn!(event = event::PEERS_FORGOTTEN, %fault, "cannot store the list of peers");
                        }
                    }
                }
            }
            if stops {
                return;
            }
            tokio::select! {
                () = stop.stopped() => stops = true,
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                changed = seen.changed() => if changed.is_err() { return },
                changed = ends.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Whether there is news of a member that has disconnected: no more will follow.
    fn is_last_word(&self, now: &[LogEnd], peers: &Peers) -> bool {
        let here = peers.connected();
        now.iter().any(|end| {
            end.node != peers.own() && !here.contains(&end.node) && !self.log_ends.contains(end)
        })
    }
}

/// What is known, updated by what connected members publish. A run that has not been part of a
/// quorum may be that of a copy and is ignored.
fn updated<'a>(known: &[KnownPeer], members: impl Iterator<Item = &'a PeerInfo>) -> Vec<KnownPeer> {
    let mut known = known.to_vec();
    for PeerInfo { hello, .. } in members.filter(|info| !info.hello.provisional) {
        let now = KnownPeer {
            name: hello.name.clone(),
            directory_nonce: hello.directory_nonce,
            incarnation: hello.incarnation,
            address: hello.peer_address.clone(),
        };
        match known.iter_mut().find(|before| before.name == hello.name) {
            Some(before) => *before = now,
            None => known.push(now),
        }
    }
    known.truncate(usize::from(u8::MAX));
    known
}

fn bytes_of(known: &[KnownPeer], log_ends: &[LogEnd]) -> Bytes {
    let mut buffer = BytesMut::with_capacity(64 * (known.len() + 1));
    buffer.put_u8(VERSION);
    buffer.put_u8(known.len() as u8);
    for peer in known {
        buffer.put_u8(peer.name.as_str().len() as u8);
        buffer.put_slice(peer.name.as_str().as_bytes());
        buffer.put_u64_le(peer.directory_nonce);
        buffer.put_u64_le(peer.incarnation);
        let address = peer.address.as_ref().map_or("", NodeAddress::as_str);
        buffer.put_u16_le(address.len() as u16);
        buffer.put_slice(address.as_bytes());
    }
    buffer.put_u8(log_ends.len() as u8);
    for LogEnd { node, incarnation, term, index } in log_ends {
        for number in [node.0, *incarnation, *term, *index] {
            buffer.put_u64_le(number);
        }
    }
    buffer.freeze()
}

fn take(mut bytes: Bytes) -> Result<(Vec<KnownPeer>, Vec<LogEnd>), CodecError> {
    const WHAT: &str = "known peers";
    need(&bytes, 2, WHAT)?;
    let version = bytes.get_u8();
    if !(WITHOUT_LOG_ENDS..=VERSION).contains(&version) {
        let value = u64::from(version);
        return Err(CodecError::Illegal { what: "version of the known peers", value });
    }
    let count = bytes.get_u8();
    let mut known = Vec::with_capacity(usize::from(count));
    for _ in 0..count {
        need(&bytes, 1, WHAT)?;
        let length = usize::from(bytes.get_u8());
        let name = take_text(&mut bytes, length)?;
        let illegal = CodecError::Illegal { what: "name", value: length as u64 };
        let name = NodeName::parse(&name).map_err(|_| illegal)?;
        need(&bytes, 18, WHAT)?;
        let (directory_nonce, incarnation) = (bytes.get_u64_le(), bytes.get_u64_le());
        let length = usize::from(bytes.get_u16_le());
        let address = NodeAddress::parse(&take_text(&mut bytes, length)?).ok();
        known.push(KnownPeer { name, directory_nonce, incarnation, address });
    }
    if version == WITHOUT_LOG_ENDS {
        return Ok((known, Vec::new()));
    }
    need(&bytes, 1, WHAT)?;
    let count = usize::from(bytes.get_u8());
    need(&bytes, count * 32, WHAT)?;
    let log_ends = (0..count).map(|_| LogEnd {
        node: NodeId(bytes.get_u64_le()),
        incarnation: bytes.get_u64_le(),
        term: bytes.get_u64_le(),
        index: bytes.get_u64_le(),
    });
    let log_ends = log_ends.collect();
    Ok((known, log_ends))
}

fn take_text(bytes: &mut Bytes, length: usize) -> Result<String, CodecError> {
    need(bytes, length, "known peers")?;
    let illegal = CodecError::Illegal { what: "text", value: length as u64 };
    String::from_utf8(bytes.split_to(length).to_vec()).map_err(|_| illegal)
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::SimulatedDisk;

    use super::*;
    use quorate_protocol::peer_message::Hello;

    fn known(name: &str, incarnation: u64) -> KnownPeer {
        KnownPeer {
            name: NodeName::parse(name).unwrap(),
            directory_nonce: 7,
            incarnation,
            address: NodeAddress::parse("127.0.0.1:7401").ok(),
        }
    }

    #[test]
    fn it_comes_back_and_cut_bytes_are_refused() {
        let peers = vec![known("n1", 3), KnownPeer { address: None, ..known("n2", 4) }];
        let ends = vec![LogEnd { node: NodeId(8), incarnation: 3, term: 2, index: 9 }; 2];
        let bytes = bytes_of(&peers, &ends);
        assert_eq!(take(bytes.clone()).unwrap(), (peers.clone(), ends.clone()));
        for cut in 0..bytes.len() {
            assert!(take(bytes.slice(..cut)).is_err(), "cut at {cut}");
        }
        let first = b"\x01\x01\x02n2\x07\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\0\0";
        assert_eq!(take(Bytes::from_static(first)).unwrap(), (peers[1..].to_vec(), Vec::new()));
        let added = b"\x01\x08\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0";
        assert_eq!(
            bytes_of(&peers[1..], &ends[1..]),
            [&[VERSION], &first[1..], &added[..]].concat()
        );
    }

    #[test]
    fn damage_loses_the_content_and_not_the_start() {
        let disk = SimulatedDisk::new();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        shared.create_dir(Path::new("n1")).unwrap();
        let mut first = KnownPeers::open(&shared, "n1".as_ref());
        assert!(first.all().is_empty());
        first.file.as_mut().unwrap().save(&bytes_of(&[known("n2", 4)], &[])).unwrap();
        assert_eq!(KnownPeers::open(&shared, "n1".as_ref()).all(), [known("n2", 4)]);
        for copy in ["n1/peers.a", "n1/peers.b"] {
            disk.put(Path::new(copy), b"nonsense".to_vec());
        }
        let mut forgetful = KnownPeers::open(&shared, "n1".as_ref());
        assert!(forgetful.all().is_empty());
        // What is learned from then on is stored again; the damaged copies are kept.
        forgetful.file.as_mut().unwrap().save(&bytes_of(&[known("n2", 5)], &[])).unwrap();
        assert_eq!(KnownPeers::open(&shared, "n1".as_ref()).all(), [known("n2", 5)]);
        assert_eq!(disk.list("n1/quarantine".as_ref()).unwrap().len(), 2);
    }

    #[test]
    fn a_run_counts_once_it_has_been_part_of_a_quorum() {
        let info = |incarnation, provisional| PeerInfo {
            hello: Hello {
                provisional,
                peer_address: NodeAddress::parse("127.0.0.1:7401").ok(),
                ..Hello::new(NodeName::parse("n2").unwrap(), 7, incarnation)
            },
            connected: true,
            remote: ([127, 0, 0, 1], 1).into(),
            connection: 1,
        };
        let before = [known("n1", 1), known("n2", 4)];
        assert_eq!(updated(&before, [&info(5, true)].into_iter()), before);
        assert_eq!(
            updated(&before, [&info(5, false)].into_iter()),
            [known("n1", 1), known("n2", 5)]
        );
    }
}
