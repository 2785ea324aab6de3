//! Segment files: their format, writing and scanning.
//!
//! ```text
//! segment = header · hard state? · durable mark · record* · footer? · zero*
//! header  = magic "QRLOGSEG" · version u16 · zero u16 · segment id u64 · cluster id u64
//!         · lineage u64 · first index u64 · previous term u64 · chain u64 · previous end u64
//!         · crc32 u32
//! footer  = record of kind 32 whose payload is
//!           first index u64 · records u64 · offset of the footer u64 · crc32 of all before it u32
//! ```
//!
//! Little-endian. The first index is the log's next index when the segment was created; previous
//! term and chain are those before it. *Previous end* is the offset where the records of the
//! previous segment end: records after that offset were carried over into this segment and are
//! ignored there.
//!
//! A file gets its name `<id, 16 hex digits>.seg` only when its head (all up to the first durable
//! mark) has been flushed, and only when every record in earlier segments has been. So everything
//! before the last durable mark of the last segment is proven to be on disk, and so is every record
//! of a segment that has a successor. The footer is written after the successor has its name; it
//! may be missing after a crash, and opening writes it again.

mod active;
mod header;
mod name;
mod scanner;
mod write_shape;

pub(crate) use active::{ActiveSegment, CarriedTail, Head, discard_file, make_file};
pub(crate) use header::HeaderFault;
pub use header::{FOOTER_BYTES, Footer, HEADER_BYTES, SegmentHeader};
pub use name::{file_name, id_of};
pub(crate) use name::{id_of_new, new_file_name};
pub(crate) use scanner::ScanFault;
pub use scanner::{Located, Scanner};
pub(crate) use write_shape::{UnreadableEnd, WriteShape};
