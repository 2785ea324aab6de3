//! Produces the bytes of a snapshot file piece by piece, for a destination that is not a file on this machine.

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use super::format::{
    FOOTER_BYTES, Footer, FormatError, PageBuilder, SnapshotHead, encode_footer, encode_header,
};

/// The header, each page and the footer of a snapshot with these records. Together they are the bytes that
/// [`SnapshotWriter`](super::SnapshotWriter) writes. The iterator holds one page, and ends after the first error.
pub fn encode<R: Iterator<Item = Bytes>>(
    head: &SnapshotHead,
    records: R,
) -> impl Iterator<Item = Result<Bytes, FormatError>> + use<R> {
    let (mut header, mut records) = (Some(encode_header(head)), records.fuse().peekable());
    let mut footer =
        Footer { pages: 0, records: 0, file_bytes: FOOTER_BYTES as u64, content_hash: 0 };
    let (mut hash, mut has_ended) = (Box::<Xxh3>::default(), false);
    std::iter::from_fn(move || {
        if has_ended {
            return None;
        }
        if header.is_none() && records.peek().is_none() {
            has_ended = true;
            return Some(Ok(encode_footer(&Footer { content_hash: hash.digest(), ..footer })));
        }
        let piece = header.take().unwrap_or_else(|| {
            let mut page = PageBuilder::default();
            while let Some(record) = records.next_if(|record| !page.is_full_for(record.len())) {
                page.push(&record)?;
                footer.records += 1;
            }
            footer.pages += 1;
            Ok(page.seal(footer.pages - 1))
        });
        match &piece {
            Ok(bytes) => {
                hash.update(bytes);
                footer.file_bytes += bytes.len() as u64;
            }
            Err(_) => has_ended = true,
        }
        Some(piece)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::disk::RealDisk;
    use crate::snapshot::{PAGE_BYTES, RECORD_BYTES_MAX, SnapshotWriter};

    fn head() -> SnapshotHead {
        let meta = Bytes::new();
        SnapshotHead { lineage: 1, cluster_id: 2, index: 3, term: 4, chain: 5, state_hash: 6, meta }
    }

    #[test]
    fn the_pieces_are_the_bytes_of_the_file() {
        for lengths in [&[][..], &[0], &[PAGE_BYTES - 4, 1], &[9, 2 * PAGE_BYTES, 9], &[70_000; 9]]
        {
            let records = || lengths.iter().map(|length| Bytes::from(vec![7; *length]));
            let dir = tempfile::tempdir().unwrap();
            let mut writer =
                SnapshotWriter::create(Arc::new(RealDisk), dir.path(), head()).unwrap();
            writer.extend(records()).unwrap();
            let file = dir.path().join(writer.finish().unwrap().id.file_name());
            let pieces: Vec<Bytes> = encode(&head(), records()).map(Result::unwrap).collect();
            assert!(pieces.concat() == std::fs::read(file).unwrap(), "{lengths:?}");
        }
    }

    #[test]
    fn no_footer_follows_a_record_that_is_too_large() {
        let records = [Bytes::from(vec![0; RECORD_BYTES_MAX + 1]), Bytes::new()];
        let last = encode(&head(), records.into_iter()).last();
        assert!(matches!(last, Some(Err(FormatError::TooLarge { .. }))));
    }
}
