//! The phase of a connection: whether it still serves its client, and what each direction waits for. Pure.

use crate::conversation::Exit;
use crate::outgoing::Pause;
use crate::socket::Progress;

#[derive(Debug)]
pub(super) enum Phase {
    /// Packets are read and messages are sent, independently of each other.
    Serving { input: Input, output: Output },
    /// No packet is read and no message is appended. The connection ends when its commands have been answered.
    Leaving(Exit),
}

/// The packets from the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// The socket may have a whole packet.
    Buffered,
    /// The next packet needs more bytes.
    Exhausted,
}

/// The last batch of messages to the client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Output {
    /// Its size, until the socket has written all output. The rest of the output is answers.
    unwritten_bytes: usize,
    /// The reason why it ended.
    pause: Pause,
}

impl Phase {
    /// The handshake may have left packets in the socket.
    pub(super) const START: Self = Self::Serving {
        input: Input::Buffered,
        output: Output { unwritten_bytes: 0, pause: Pause::NeedsEvents },
    };

    pub(super) fn is_serving(&self) -> bool {
        matches!(self, Self::Serving { .. })
    }

    /// The state of the input; `None` if no packet is read while the socket has `output_bytes` to write.
    pub(super) fn input(&self, output_bytes: usize, backlog_max: usize) -> Option<Input> {
        let Self::Serving { input, output } = self else { return None };
        (output_bytes < output.unwritten_bytes + backlog_max).then_some(*input)
    }

    /// The reason why the last batch ended; `None` if no further one may be appended.
    pub(super) fn pause(&self) -> Option<Pause> {
        let Self::Serving { output, .. } = self else { return None };
        (output.unwritten_bytes == 0).then_some(output.pause)
    }

    pub(super) fn progressed(&mut self, progress: Progress) {
        let Self::Serving { input, output } = self else { return };
        match progress {
            Progress::Read => *input = Input::Buffered,
            Progress::Written => output.unwritten_bytes = 0,
        }
    }

    /// The socket has no whole packet.
    pub(super) fn exhausted(&mut self) {
        if let Self::Serving { input, .. } = self {
            *input = Input::Exhausted;
        }
    }

    /// A batch of messages has been appended to the output.
    pub(super) fn appended(&mut self, bytes: usize, pause: Pause) {
        if let Self::Serving { output, .. } = self {
            *output = Output { unwritten_bytes: bytes, pause };
        }
    }

    /// The exit of a connection that is leaving, taken when it ends.
    pub(super) fn take_exit(&mut self) -> Option<Exit> {
        let Self::Leaving(exit) = self else { return None };
        Some(std::mem::replace(exit, Exit::LOST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Reason;

    #[test]
    fn the_next_batch_waits_until_the_last_is_written() {
        let mut phase = Phase::START;
        assert_eq!(phase.pause(), Some(Pause::NeedsEvents));
        phase.appended(0, Pause::Waits);
        assert_eq!(phase.pause(), Some(Pause::Waits));
        phase.appended(10, Pause::Yields);
        phase.progressed(Progress::Read);
        assert_eq!(phase.pause(), None);
        phase.progressed(Progress::Written);
        assert_eq!(phase.pause(), Some(Pause::Yields));
    }

    #[test]
    fn unread_answers_stop_the_input_and_unread_messages_do_not() {
        let mut phase = Phase::START;
        assert_eq!(phase.input(99, 100), Some(Input::Buffered));
        assert_eq!(phase.input(100, 100), None);
        phase.appended(1, Pause::Waits);
        phase.exhausted();
        assert_eq!(phase.input(100, 100), Some(Input::Exhausted));
        phase.progressed(Progress::Read);
        assert_eq!(phase.input(100, 100), Some(Input::Buffered));
    }

    #[test]
    fn a_connection_that_leaves_neither_reads_nor_delivers() {
        let mut phase = Phase::START;
        assert!(phase.take_exit().is_none() && phase.is_serving());
        phase = Phase::Leaving(Exit::by_node(Reason::SHUTTING_DOWN, "draining"));
        phase.progressed(Progress::Read);
        phase.progressed(Progress::Written);
        assert_eq!((phase.input(0, 100), phase.pause()), (None, None));
        assert_eq!(phase.take_exit().unwrap().reason.unwrap().0, Reason::SHUTTING_DOWN);
    }
}
