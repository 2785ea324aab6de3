//! Connection ids of a listening endpoint: each shows which socket of the port has issued it.

use std::fmt;
use std::time::Duration;

use quinn_proto::{ConnectionId, ConnectionIdGenerator, HashedConnectionIdGenerator, InvalidCid};

/// Length of the connection ids that an endpoint issues.
pub(super) const ID_BYTES: usize = 8;
/// Bit of a datagram's first byte that marks a long header (RFC 9000 §17.2).
pub(super) const LONG_HEADER: u8 = 0x80;

/// The ids of one socket: those of the library, which end in a keyed hash, with the socket's number added to the last
/// byte by XOR.
pub(super) struct ConnectionIds {
    hashed: HashedConnectionIdGenerator,
    socket: u8,
}

impl ConnectionIds {
    pub(super) fn new(key: u64, socket: u8) -> Self {
        Self { hashed: HashedConnectionIdGenerator::from_key(key), socket }
    }

    pub(super) fn is_own(&self, id: &[u8; ID_BYTES]) -> bool {
        self.is_of(self.socket, id)
    }

    /// Whether the socket of this number has issued the id, in this run of the node or an earlier one.
    pub(super) fn is_of(&self, socket: u8, id: &[u8; ID_BYTES]) -> bool {
        self.hashed.validate(&with_socket(id, socket)).is_ok()
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        with_socket(&self.hashed.generate_cid(), self.socket)
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        self.hashed.validate(&with_socket(id, self.socket))
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

impl fmt::Debug for ConnectionIds {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ConnectionIds(secret, socket {})", self.socket)
    }
}

/// Adds the number of a socket to an id, or takes it out again.
fn with_socket(id: &[u8], socket: u8) -> ConnectionId {
    let mut id = ConnectionId::new(id);
    if let Some(last) = id.last_mut() {
        *last ^= socket;
    }
    id
}

/// The destination id of a datagram, if it has the length of ours (RFC 9000 §17.2 and 17.3).
pub(super) fn destination_id(datagram: &[u8]) -> Option<&[u8; ID_BYTES]> {
    match datagram {
        [first, rest @ ..] if first & LONG_HEADER == 0 => rest.first_chunk(),
        [_, _, _, _, _, length, rest @ ..] if usize::from(*length) == ID_BYTES => {
            rest.first_chunk()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_of_one_socket_and_those_of_the_first_are_the_librarys() {
        let mut of_library = HashedConnectionIdGenerator::from_key(7);
        let (first, mut third) = (ConnectionIds::new(7, 0), ConnectionIds::new(7, 2));
        assert!(first.validate(&of_library.generate_cid()).is_ok());
        let id = third.generate_cid();
        assert!(third.validate(&id).is_ok() && first.validate(&id).is_err());
        let id = id.first_chunk().unwrap();
        let sockets: Vec<u8> = (0..=u8::MAX).filter(|socket| first.is_of(*socket, id)).collect();
        assert_eq!(sockets, [2]);
    }
}
