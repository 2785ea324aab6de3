//! Compresses objects. A reader recognizes the format by its first bytes, so the names are the same as without compression.
//!
//! Entries use LZ4, because the leader compresses all that the cluster writes. Snapshots use gzip, which keeps each one a backup
//! file that every release can restore.

use std::io::{self, Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::entries::{FormatError, OBJECT_BYTES_MAX};

const LZ4_MAGIC: &[u8] = b"\x04\x22\x4d\x18";

/// Returns the plain bytes if they are shorter.
pub(super) fn compress_entries(plain: Bytes) -> Bytes {
    let mut encoder = FrameEncoder::with_frame_info(
        FrameInfo::new().block_size(BlockSize::Max256KB).block_checksums(true),
        Vec::new(),
    );
    let compressed = encoder.write_all(&plain).ok().and_then(|()| encoder.finish().ok());
    compressed.filter(|it| it.len() < plain.len()).map_or(plain, Bytes::from)
}

pub(super) fn decompress_entries(stored: Vec<u8>) -> Result<Vec<u8>, FormatError> {
    if !stored.starts_with(LZ4_MAGIC) {
        return Ok(stored);
    }
    // The decoder does not miss the mark at the end of a frame.
    if !stored.ends_with(&[0; 4]) {
        return Err(FormatError::Length);
    }
    let mut plain = Vec::new();
    let read =
        FrameDecoder::new(stored.as_slice()).take(OBJECT_BYTES_MAX as u64).read_to_end(&mut plain);
    read.map(|_| plain).map_err(|_| FormatError::Checksum)
}

/// Compresses the pieces of a snapshot as they are asked for. Some results are empty.
pub(super) fn compress_snapshot(
    mut pieces: impl Iterator<Item = io::Result<Bytes>>,
) -> impl Iterator<Item = io::Result<Bytes>> {
    let mut encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    std::iter::from_fn(move || {
        let open = encoder.as_mut()?;
        let compressed = match pieces.next() {
            Some(piece) => {
                piece.and_then(|it| open.write_all(&it)).map(|()| std::mem::take(open.get_mut()))
            }
            None => encoder.take()?.finish(),
        };
        Some(compressed.map(Bytes::from))
    })
}
