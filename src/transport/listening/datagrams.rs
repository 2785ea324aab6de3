//! Single datagrams of a batch that a socket has received.

use std::io::IoSliceMut;

use quinn::udp::RecvMeta;

/// A datagram that was taken out of its batch.
#[derive(Debug)]
pub(super) struct QueuedPacket {
    pub(super) meta: RecvMeta,
    pub(super) datagram: Box<[u8]>,
}

impl QueuedPacket {
    /// `meta` is that of the buffer which held the datagram.
    pub(super) fn new(meta: RecvMeta, datagram: &[u8]) -> Self {
        let meta = RecvMeta { len: datagram.len(), stride: datagram.len(), ..meta };
        Self { meta, datagram: datagram.into() }
    }

    /// Puts it into a batch. It fits, since all buffers of a port have the size of the one that received it.
    pub(super) fn write_to(&self, buffer: &mut IoSliceMut<'_>, meta: &mut RecvMeta) {
        let space = buffer.get_mut(..self.datagram.len());
        let copied = space.map(|space| space.copy_from_slice(&self.datagram));
        *meta = RecvMeta { len: copied.map_or(0, |()| self.meta.len), ..self.meta };
    }
}

/// Keeps the datagrams of the first `received` buffers for which `keep` is true. Returns the number of remaining buffers,
/// which are moved to the front.
pub(super) fn retain(
    received: usize,
    buffers: &mut [IoSliceMut<'_>],
    metas: &mut [RecvMeta],
    mut keep: impl FnMut(RecvMeta, &[u8]) -> bool,
) -> usize {
    let mut kept = 0;
    for at in 0..received {
        let (Some(buffer), Some(&meta)) = (buffers.get_mut(at), metas.get(at)) else { break };
        let Some(bytes) = buffer.get_mut(..meta.len) else { break };
        // Several datagrams of one address can arrive in one buffer, from different senders: the
        // remaining ones move up.
        let (mut from, mut left) = (0, 0);
        while from < meta.len {
            let to = (from + meta.stride.max(1)).min(meta.len);
            if keep(meta, bytes.get(from..to).unwrap_or_default()) {
                if left < from {
                    bytes.copy_within(from..to, left);
                }
                left += to - from;
            }
            from = to;
        }
        if let Some(meta) = metas.get_mut(at).filter(|_| left > 0) {
            meta.len = left;
            buffers.swap(kept, at);
            metas.swap(kept, at);
            kept += 1;
        }
    }
    kept
}
