//! Reads a snapshot from a source that cannot seek, such as a pipe or a download. One page is in memory at a time.

use std::io::{self, Read};

use bytes::{Bytes, BytesMut};
use xxhash_rust::xxh3::Xxh3;

use super::format::{
    FOOTER_BYTES, FormatError, PAGE_HEAD_BYTES, SnapshotHead, decode_footer, decode_header,
    decode_page, header_bytes, page_body_bytes,
};
use super::reader::SnapshotFault;

/// The bytes from which the length of a header is known.
const HEADER_START_BYTES: usize = 16;

/// The records of a snapshot, each page checked before its first record is returned. The check of the whole snapshot
/// comes last, so use the result only after the iterator has ended without an error.
pub struct SnapshotStream<R> {
    source: R,
    head: SnapshotHead,
    bytes: u64,
    pages: u64,
    records: u64,
    hash: Box<Xxh3>,
    page: std::vec::IntoIter<Bytes>,
    ended: bool,
}

impl<R: Read> SnapshotStream<R> {
    /// Reads and checks the header.
    ///
    /// # Errors
    /// [`SnapshotFault`].
    pub fn open(mut source: R) -> Result<Self, SnapshotFault> {
        let start = extend(&mut source, BytesMut::new(), HEADER_START_BYTES)?;
        let length = header_bytes(&start)?;
        let header = extend(&mut source, start, length)?.freeze();
        let head = decode_header(&header)?;
        let mut hash = Box::<Xxh3>::default();
        hash.update(&header);
        let (bytes, page) = (length as u64, Vec::new().into_iter());
        Ok(Self { source, head, bytes, pages: 0, records: 0, hash, page, ended: false })
    }

    /// The snapshot's header.
    pub fn head(&self) -> &SnapshotHead {
        &self.head
    }

    /// The bytes that have been checked. After the last record, this is the length of the snapshot.
    pub fn bytes_read(&self) -> u64 {
        self.bytes
    }

    fn read_page(&mut self) -> Result<(), SnapshotFault> {
        let start = extend(&mut self.source, BytesMut::new(), PAGE_HEAD_BYTES)?;
        let body_bytes = match page_body_bytes(&start) {
            // Only the footer has this length.
            Err(FormatError::Length { claimed }) if claimed == u64::from(u32::MAX) => {
                return self.check_whole(start);
            }
            length => length?,
        };
        let page = extend(&mut self.source, start, PAGE_HEAD_BYTES + body_bytes)?.freeze();
        self.page = decode_page(&page, self.pages)?.into_iter();
        self.hash.update(&page);
        self.pages += 1;
        self.records += self.page.len() as u64;
        self.bytes += page.len() as u64;
        Ok(())
    }

    fn check_whole(&mut self, start: BytesMut) -> Result<(), SnapshotFault> {
        self.ended = true;
        let footer = decode_footer(&extend(&mut self.source, start, FOOTER_BYTES)?)?;
        self.bytes += FOOTER_BYTES as u64;
        if (self.pages, self.records) != (footer.pages, footer.records) {
            return Err(FormatError::Count.into());
        }
        if self.bytes != footer.file_bytes {
            return Err(FormatError::Length { claimed: footer.file_bytes }.into());
        }
        if self.hash.digest() != footer.content_hash {
            return Err(FormatError::Checksum { part: "file" }.into());
        }
        match io::copy(&mut self.source.by_ref().take(1), &mut io::sink())? {
            0 => Ok(()),
            _ => Err(FormatError::Trailing.into()),
        }
    }
}

impl<R: Read> Iterator for SnapshotStream<R> {
    type Item = Result<Bytes, SnapshotFault>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.page.next() {
                return Some(Ok(record));
            }
            if self.ended {
                return None;
            }
            if let Err(fault) = self.read_page() {
                self.ended = true;
                return Some(Err(fault));
            }
        }
    }
}

impl<R> std::fmt::Debug for SnapshotStream<R> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SnapshotStream").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// Reads until `start` has `length` bytes. Callers have checked the length against the limits of the format.
fn extend(
    source: &mut dyn Read,
    mut start: BytesMut,
    length: usize,
) -> Result<BytesMut, SnapshotFault> {
    let known = start.len();
    start.resize(length, 0);
    match source.read_exact(start.get_mut(known..).unwrap_or_default()) {
        Ok(()) => Ok(start),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(FormatError::Truncated.into())
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::{Footer, PageBuilder, encode_footer, encode_header};
    use super::*;

    fn records(bytes: &[u8]) -> Result<Vec<Bytes>, SnapshotFault> {
        SnapshotStream::open(bytes)?.collect()
    }

    #[test]
    fn every_changed_missing_or_added_byte_is_found() {
        let head = SnapshotHead {
            lineage: 1,
            cluster_id: 2,
            index: 3,
            term: 4,
            chain: 5,
            state_hash: 6,
            meta: Bytes::new(),
        };
        let mut file = encode_header(&head).unwrap().to_vec();
        for (number, record) in (0..).zip(["one", "two"]) {
            let mut page = PageBuilder::default();
            page.push(record.as_bytes()).unwrap();
            file.extend(page.seal(number));
        }
        let file_bytes = (file.len() + FOOTER_BYTES) as u64;
        let content_hash = xxhash_rust::xxh3::xxh3_64(&file);
        file.extend(encode_footer(&Footer { pages: 2, records: 2, file_bytes, content_hash }));

        assert_eq!(records(&file).unwrap(), ["one", "two"]);
        for place in 0..file.len() {
            assert!(records(&file[..place]).is_err(), "cut at {place}");
            let mut changed = file.clone();
            changed[place] ^= 1;
            assert!(records(&changed).is_err(), "changed at {place}");
        }
        file.push(0);
        assert!(matches!(records(&file), Err(SnapshotFault::Format(FormatError::Trailing))));
    }
}
