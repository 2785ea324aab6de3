//! Compressed inputs. gzip is read, and other formats are recognized so that an error can name them.

use std::io::{self, ErrorKind, Read};

use flate2::read::MultiGzDecoder;

/// As many bytes as tell what an input is.
pub(crate) const HEAD_BYTES: u64 = 8;
pub(crate) const GZIP: &[u8] = b"\x1f\x8b";

/// The name of the unsupported format that begins like this, and the command that decompresses it.
pub(crate) fn other_format(head: &[u8]) -> Option<(&'static str, &'static str)> {
    match head {
        [b'B', b'Z', b'h', b'1'..=b'9', ..] => Some(("bzip2", "bzcat")),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(("xz", "xzcat")),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(("zstd", "zstdcat")),
        [0x04, 0x22, 0x4d, 0x18, ..] => Some(("lz4", "lz4cat")),
        [b'P', b'K', 3, 4, ..] => Some(("zip", "unzip -p")),
        _ => None,
    }
}

/// Calls `read` with the content of a plain or gzip input.
///
/// # Errors
/// Those of `read`, [`ErrorKind::InvalidData`] for damaged gzip data, and [`ErrorKind::Unsupported`] for another format.
pub fn read_decompressed<T>(
    mut input: impl Read,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let mut head = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    if let Some((format, command)) = other_format(&head) {
        let text = format!(
            "it is compressed with {format}, but only gzip is supported; pipe `{command} FILE` into this command, with - as the file"
        );
        return Err(io::Error::new(ErrorKind::Unsupported, text));
    }
    let mut input = head.as_slice().chain(input);
    if !head.starts_with(GZIP) {
        return read(&mut input);
    }
    let mut gzip = Gzip { decoder: MultiGzDecoder::new(input), damage: None };
    // The checksum follows the content.
    let result =
        read(&mut gzip).and_then(|found| io::copy(&mut gzip, &mut io::sink()).map(|_| found));
    gzip.damage.map_or(result, Err)
}

/// Keeps the decoder's error, which its reader would take for a failure of the disk.
struct Gzip<R> {
    decoder: MultiGzDecoder<R>,
    damage: Option<io::Error>,
}

impl<R: Read> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.decoder.read(buffer).inspect_err(|error| {
            if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::UnexpectedEof) {
                self.damage =
                    Some(io::Error::new(ErrorKind::InvalidData, format!("gzip: {error}")));
            }
        })
    }
}
