//! Splits the large frames of a client before the WebSocket library reads them.
//!
//! The library keeps a buffer of the size of the largest frame for as long as the connection lasts. It assembles fragments in
//! memory that leaves with their message.

use bytes::{BufMut as _, BytesMut};

use super::frames::{BINARY, CONTINUATION, KIND, LAST, LENGTH, MASKED, parse};

/// The longest frame that stays whole. The messages of the native protocol are shorter.
const WHOLE_BYTES_MAX: u64 = 20 * 1024;
/// A multiple of the length of a mask, so that every fragment can have the mask of its frame.
const FRAGMENT_BYTES: u64 = 4 * 1024;

#[derive(Debug, Default)]
pub(super) struct Fragments {
    /// Each fragment becomes a binary message, for a protocol that ignores the ends of messages.
    pub(super) is_byte_stream: bool,
    /// The head of the present frame, as far as it has arrived.
    head: Vec<u8>,
    /// The bytes of the frame after the present fragment.
    frame_rest: u64,
    fragment_rest: usize,
}

impl Fragments {
    /// Appends what the library reads in place of these bytes.
    pub(super) fn rewrite(&mut self, mut bytes: &[u8], output: &mut BytesMut) {
        // Each fragment adds a head, which is shorter than 16 bytes.
        output.reserve(bytes.len() + 16 * bytes.len().div_ceil(FRAGMENT_BYTES as usize));
        while let Some((byte, rest)) = bytes.split_first() {
            if self.fragment_rest > 0 {
                let (content, rest) = bytes.split_at(self.fragment_rest.min(bytes.len()));
                output.put_slice(content);
                self.fragment_rest -= content.len();
                bytes = rest;
            } else if self.frame_rest > 0 {
                self.begin_fragment(FRAGMENT_BYTES, output);
            } else {
                self.head.push(*byte);
                bytes = rest;
                if let Some((length, _)) = self.complete_head() {
                    self.frame_rest = length;
                    self.begin_fragment(
                        if length <= WHOLE_BYTES_MAX { length } else { FRAGMENT_BYTES },
                        output,
                    );
                }
            }
        }
    }

    /// The length and the mask of the frame, once its whole head has arrived.
    fn complete_head(&self) -> Option<(u64, &[u8])> {
        let (_, length, mask_bytes) = parse(&self.head)?;
        let start = match self.head.get(1)? & LENGTH {
            126 => 4,
            127 => 10,
            _ => 2,
        };
        Some((length, self.head.get(start..start + mask_bytes as usize)?))
    }

    fn begin_fragment(&mut self, bytes_max: u64, output: &mut BytesMut) {
        let Some(((length, mask), &original)) = self.complete_head().zip(self.head.first()) else {
            return;
        };
        let bytes = self.frame_rest.min(bytes_max);
        let mut first = original;
        if self.is_byte_stream && matches!(first & KIND, CONTINUATION | BINARY) {
            first |= LAST | BINARY;
        } else {
            if self.frame_rest < length {
                first &= !KIND;
            }
            if bytes < self.frame_rest {
                first &= !LAST;
            }
        }
        put_head(output, first, bytes, mask);
        self.fragment_rest = bytes as usize;
        self.frame_rest -= bytes;
        if self.frame_rest == 0 {
            self.head.clear();
        }
    }
}

/// Appends the head of a frame. A server's frames have an empty mask.
pub(super) fn put_head(output: &mut BytesMut, first: u8, length: u64, mask: &[u8]) {
    let masked = if mask.is_empty() { 0 } else { MASKED };
    match length {
        0..126 => output.put_slice(&[first, masked | length as u8]),
        126..=0xffff => {
            output.put_slice(&[first, masked | 126]);
            output.put_u16(length as u16);
        }
        _ => {
            output.put_slice(&[first, masked | 127]);
            output.put_u64(length);
        }
    }
    output.put_slice(mask);
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use tokio_tungstenite::tungstenite::Message;
    use tokio_tungstenite::tungstenite::protocol::{Role, WebSocket, WebSocketConfig};

    use super::*;

    #[test]
    fn the_library_reads_the_same_content_from_short_frames() {
        let content = |length: usize| (0..length).map(|it| (it % 251) as u8).collect::<Vec<_>>();
        let sent = [0, 125, 126, 20_480, 20_481, 65_536, 70_001, 3].map(content);
        let mut client = WebSocket::from_raw_socket(Cursor::new(Vec::new()), Role::Client, None);
        sent.iter().for_each(|it| client.send(Message::binary(it.clone())).unwrap());
        for (step, is_byte_stream) in [(1, false), (1_000, false), (7, true)] {
            let mut fragments = Fragments { is_byte_stream, ..Fragments::default() };
            let mut output = BytesMut::new();
            client
                .get_ref()
                .get_ref()
                .chunks(step)
                .for_each(|it| fragments.rewrite(it, &mut output));
            let config = WebSocketConfig::default().max_frame_size(Some(20_480));
            let mut server = WebSocket::from_raw_socket(
                Cursor::new(output.to_vec()),
                Role::Server,
                Some(config),
            );
            let read: Vec<_> =
                std::iter::from_fn(|| Some(server.read().ok()?.into_data().to_vec())).collect();
            assert!(read.concat() == sent.concat());
            assert_eq!(read == sent, !is_byte_stream);
        }
    }
}
