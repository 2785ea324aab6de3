//! Transfer of a snapshot from the leader to a follower that is behind the purge point.
//!
//! ```text
//! offer     = vote · snapshot index u64 · term u64 · content hash u64 · file bytes u64   (sender)
//! resume    = offset u64: the bytes that the receiver already has                         (receiver)
//! range     = bytes of the file, in order from the offset                                (sender)
//! installed = vote                                                                       (receiver)
//! ```
//!
//! A node can also request one (for a hole below the purge point, or a diverged state):
//!
//! ```text
//! want      = entry u64: the lowest that the snapshot may end at                         (receiver)
//! offer     = snapshot index u64 · term u64 · content hash u64 · file bytes u64          (sender)
//! ```
//!
//! followed by the frames above, without the last.
//!
//! The receiver keeps a partial file across disconnects and restarts, and accepts it only when it
//! is complete and every byte has been checked.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::raft::SnapshotResponse;
use quorate_storage::snapshot::{Catalogue, Kept, RANGE_BYTES_MAX, SnapshotId, SnapshotReceiver};

use crate::cluster::{Lane, PeerFault, Peers};
use crate::consensus::raft_codec::{CodecError, need, put_vote, take_vote};
use crate::consensus::raft_types::{Snapshot, Types, Vote};
use crate::consensus::state_store::{Raft, snapshot_of};
use crate::log_state::AppliedLog;
use crate::log_state::snapshots::{SnapshotFile, log_quarantined};
use crate::peer::{FrameReceiver, FrameSender};
use quorate_runtime::supervisor::{Supervisor, offload};

const FRAME_OFFER: u8 = 1;
const FRAME_RESUME: u8 = 2;
const FRAME_RANGE: u8 = 3;
const FRAME_INSTALLED: u8 = 4;
const FRAME_WANT: u8 = 5;

/// How long a node may take to write the requested snapshot.
const WRITE_PATIENCE: Duration = Duration::from_secs(60);
/// Interval at which it is checked.
const WRITE_POLL: Duration = Duration::from_millis(20);
/// After so many looks the snapshot is requested again.
const POLLS_PER_REQUEST: u32 = 50;
/// How long the next frame of a requested snapshot may take.
const FRAME_PATIENCE: Duration = Duration::from_secs(75);

/// Sends a snapshot to a follower and waits until it has installed it.
pub(crate) async fn send_snapshot(
    peers: &Peers,
    catalogue: &Arc<Catalogue>,
    supervisor: &Supervisor,
    target: u64,
    vote: Vote,
    snapshot: Snapshot<SnapshotFile>,
) -> Result<SnapshotResponse<Types>, PeerFault> {
    let file = snapshot.snapshot;
    if !is_whole(catalogue, file.id, supervisor).await {
        return Err(PeerFault::Closed);
    }
    let _sending = catalogue.sending(target, file.id);
    let (mut sender, mut receiver) = peers.open(target, Lane::Snapshot).await?;
    let closed = |_| PeerFault::Closed;
    sender.send(FRAME_OFFER, &offer_bytes(&vote, &file)).await.map_err(closed)?;
    let mut offset = match expect_frame(&mut receiver, FRAME_RESUME).await {
        Some(mut body) if body.len() == 8 => body.get_u64_le(),
        _ => return Err(PeerFault::Closed),
    };
    send_ranges(catalogue, &file, &mut offset, &mut sender).await?;
    sender.finish().await.map_err(closed)?;
    let mut body = expect_frame(&mut receiver, FRAME_INSTALLED).await.ok_or(PeerFault::Closed)?;
    let vote = take_vote(&mut body).map_err(|_| PeerFault::Closed)?;
    Ok(SnapshotResponse::new(vote))
}

/// Receives a snapshot and passes it to consensus. Any error ends the stream; the leader tries
/// again and continues at the offset reached.
pub(crate) async fn receive_snapshot(
    raft: &Raft,
    log_state: &AppliedLog,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), SnapshotRefused> {
    let offer = expect_frame(&mut receiver, FRAME_OFFER).await.ok_or(SnapshotRefused::Broken)?;
    let (vote, file) = take_offer(offer)?;
    let (catalogue, supervisor) = (&log_state.catalogue, &log_state.supervisor);
    let received = receive_file(catalogue, &file, &mut sender, &mut receiver).await?;
    let kept = received.accept(catalogue, supervisor).await?;
    let snapshot = snapshot_of(&kept).map_err(|_| SnapshotRefused::Broken)?;
    let installed = raft.install_full_snapshot(vote, snapshot).await;
    let response = installed.map_err(|_| SnapshotRefused::Broken)?;
    let mut body = BytesMut::with_capacity(18);
    put_vote(&mut body, &response.vote);
    sender.send(FRAME_INSTALLED, &body).await.map_err(|_| SnapshotRefused::Broken)?;
    sender.finish().await.map_err(|_| SnapshotRefused::Broken)
}

/// A snapshot that is completely received.
#[derive(Debug)]
pub(crate) enum Received {
    /// Already in the catalogue.
    Listed(Kept),
    /// Not in the catalogue.
    Unlisted(SnapshotReceiver),
}

impl Received {
    /// Its identifier.
    pub(crate) fn id(&self) -> SnapshotId {
        match self {
            Self::Listed(kept) => kept.id,
            Self::Unlisted(partial) => partial.status().id,
        }
    }

    /// Verifies it and adds it to the catalogue.
    pub(crate) async fn accept(
        self,
        catalogue: &Arc<Catalogue>,
        supervisor: &Supervisor,
    ) -> Result<Kept, SnapshotRefused> {
        let partial = match self {
            Self::Listed(kept) => return Ok(kept),
            Self::Unlisted(partial) => partial,
        };
        let catalogue = Arc::clone(catalogue);
        let accepted = supervisor
            .blocking("snapshot check", move || catalogue.accept(partial))
            .await
            .map_err(|_| SnapshotRefused::Broken)?;
        Ok(accepted?)
    }
}

/// Answers with the bytes that are already here, and receives the rest.
async fn receive_file(
    catalogue: &Catalogue,
    file: &SnapshotFile,
    sender: &mut FrameSender,
    receiver: &mut FrameReceiver,
) -> Result<Received, SnapshotRefused> {
    if let Some(kept) = catalogue.list().into_iter().find(|kept| kept.id == file.id) {
        // Complete already, from an attempt that was interrupted after the last byte.
        let offset = file.file_bytes.to_le_bytes();
        sender.send(FRAME_RESUME, &offset).await.map_err(|_| SnapshotRefused::Broken)?;
        return Ok(Received::Listed(kept));
    }
    let mut partial = offload(|| catalogue.receive(file.id, file.file_bytes))?;
    let mut offset = partial.status().received;
    let resume = offset.to_le_bytes();
    sender.send(FRAME_RESUME, &resume).await.map_err(|_| SnapshotRefused::Broken)?;
    while !partial.is_complete() {
        let range = expect_frame(receiver, FRAME_RANGE).await;
        let range = range.ok_or(SnapshotRefused::Broken)?;
        offset = offload(|| partial.write(offset, &range))?.received;
    }
    Ok(Received::Unlisted(partial))
}

async fn send_ranges(
    catalogue: &Catalogue,
    file: &SnapshotFile,
    offset: &mut u64,
    sender: &mut FrameSender,
) -> Result<(), PeerFault> {
    while *offset < file.file_bytes {
        let range = offload(|| catalogue.read_range(file.id, *offset, RANGE_BYTES_MAX));
        let range = range.map_err(|_| PeerFault::Closed)?;
        if range.is_empty() {
            return Err(PeerFault::Closed);
        }
        *offset += range.len() as u64;
        sender.queue_shared(FRAME_RANGE, range).map_err(|_| PeerFault::Closed)?;
        sender.flush().await.map_err(|_| PeerFault::Closed)?;
    }
    Ok(())
}

/// Reads a snapshot before it is sent: a damaged one is quarantined, and the next attempt sends
/// another if there is one.
async fn is_whole(catalogue: &Arc<Catalogue>, id: SnapshotId, supervisor: &Supervisor) -> bool {
    let checking = Arc::clone(catalogue);
    let checked = supervisor.blocking("snapshot check", move || checking.check(id)).await;
    match checked {
        Ok(Ok(None)) => true,
        Ok(Ok(Some(damaged))) => {
            log_quarantined(std::slice::from_ref(&damaged));
            false
        }
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Requests a snapshot that ends at or after `entry` from a member. It is not loaded before it is
/// [accepted](Received::accept).
pub(crate) async fn fetch_snapshot(
    peers: &Peers,
    catalogue: &Catalogue,
    member: u64,
    entry: u64,
) -> Result<Received, SnapshotRefused> {
    let opened = peers.open(member, Lane::Fetch).await;
    let (mut sender, mut receiver) = opened.map_err(|_| SnapshotRefused::Broken)?;
    let want = entry.to_le_bytes();
    sender.send(FRAME_WANT, &want).await.map_err(|_| SnapshotRefused::Broken)?;
    let offer = expect_frame(&mut receiver, FRAME_OFFER).await;
    let file = take_file(&mut offer.ok_or(SnapshotRefused::Broken)?)?;
    if file.id.index < entry {
        return Err(SnapshotRefused::Broken);
    }
    // The partial files of earlier attempts.
    offload(|| catalogue.drop_partials_before(file.id.index))
        .map_err(|_| SnapshotRefused::Broken)?;
    receive_file(catalogue, &file, &mut sender, &mut receiver).await
}

/// Serves a member that requests a snapshot: the newest, or one that is taken now.
pub(crate) async fn serve_snapshot(
    raft: &Raft,
    log_state: &AppliedLog,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), PeerFault> {
    let closed = |_| PeerFault::Closed;
    let entry = match expect_frame(&mut receiver, FRAME_WANT).await {
        Some(mut body) if body.len() == 8 => body.get_u64_le(),
        _ => return Err(PeerFault::Closed),
    };
    let newest = || log_state.catalogue.newest().filter(|kept| kept.id.index >= entry);
    let kept = loop {
        let kept = match newest() {
            Some(kept) => kept,
            None => {
                if log_state.state.last().is_none_or(|last| last.index < entry) {
                    return Err(PeerFault::Closed);
                }
                let written = async {
                    loop {
                        // Again and again: the library ignores it while an older one is being written.
                        raft.trigger().snapshot().await.map_err(|_| PeerFault::Closed)?;
                        for _ in 0..POLLS_PER_REQUEST {
                            if let Some(kept) = newest() {
                                return Ok::<_, PeerFault>(kept);
                            }
                            tokio::time::sleep(WRITE_POLL).await;
                        }
                    }
                };
                let written = tokio::time::timeout(WRITE_PATIENCE, written).await;
                written.map_err(|_| PeerFault::Deadline)??
            }
        };
        if is_whole(&log_state.catalogue, kept.id, &log_state.supervisor).await {
            break kept;
        }
    };
    let file = SnapshotFile { id: kept.id, file_bytes: kept.file_bytes };
    let mut offer = BytesMut::with_capacity(32);
    put_file(&mut offer, &file);
    sender.send(FRAME_OFFER, &offer).await.map_err(closed)?;
    let mut offset = match expect_frame(&mut receiver, FRAME_RESUME).await {
        Some(mut body) if body.len() == 8 => body.get_u64_le(),
        _ => return Err(PeerFault::Closed),
    };
    send_ranges(&log_state.catalogue, &file, &mut offset, &mut sender).await?;
    sender.finish().await.map_err(closed)
}

/// Why a snapshot was not received.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotRefused {
    /// The stream or this node ended.
    #[error("the transfer was interrupted")]
    Broken,
    /// The peer's message is not an offer.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The file could not be stored, or differs from the offer.
    #[error(transparent)]
    Transfer(#[from] quorate_storage::snapshot::TransferError),
}

async fn expect_frame(receiver: &mut FrameReceiver, kind: u8) -> Option<Bytes> {
    let next = tokio::time::timeout(FRAME_PATIENCE, receiver.next()).await;
    let frame = next.ok()?.ok()??;
    (frame.kind == kind).then_some(frame.body)
}

pub(crate) fn offer_bytes(vote: &Vote, file: &SnapshotFile) -> Bytes {
    let mut buffer = BytesMut::with_capacity(50);
    put_vote(&mut buffer, vote);
    put_file(&mut buffer, file);
    buffer.freeze()
}

fn put_file(buffer: &mut BytesMut, file: &SnapshotFile) {
    buffer.put_u64_le(file.id.index);
    buffer.put_u64_le(file.id.term);
    buffer.put_u64_le(file.id.content_hash);
    buffer.put_u64_le(file.file_bytes);
}

fn take_file(buffer: &mut Bytes) -> Result<SnapshotFile, CodecError> {
    need(buffer, 32, "snapshot offer")?;
    let index = buffer.get_u64_le();
    let term = buffer.get_u64_le();
    let id = SnapshotId { index, term, content_hash: buffer.get_u64_le() };
    Ok(SnapshotFile { id, file_bytes: buffer.get_u64_le() })
}

pub(crate) fn take_offer(mut buffer: Bytes) -> Result<(Vote, SnapshotFile), CodecError> {
    let vote = take_vote(&mut buffer)?;
    Ok((vote, take_file(&mut buffer)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::raft_types::Leader;

    #[test]
    fn offers_come_back_and_cuts_are_errors() {
        let vote = Vote { leader_id: Leader { term: 2, voted_for: 3 }, committed: true };
        let id = SnapshotId { index: 9, term: 2, content_hash: 77 };
        let file = SnapshotFile { id, file_bytes: 1_000 };
        let bytes = offer_bytes(&vote, &file);
        assert_eq!(take_offer(bytes.clone()), Ok((vote, file)));
        for cut in 0..bytes.len() {
            assert!(take_offer(bytes.slice(..cut)).is_err(), "cut at {cut}");
        }
    }
}
