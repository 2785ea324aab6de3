//! Divides the open files of the process between the node and the TCP connections of its clients.

use quorate_domain::limits::FairShare;

/// The limit of the process's open files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FilePlan(pub u64);

impl FilePlan {
    /// The plan for a process without a limit.
    pub const UNLIMITED: Self = Self(u32::MAX as u64);

    /// The files for all connections. The node keeps the rest for its log, its snapshots and its own requests.
    #[must_use]
    pub fn connections_max(self) -> u64 {
        self.0 - self.part(400, 8)
    }

    /// The files that one principal can reach.
    pub(super) fn open(self) -> u64 {
        let of_logins = self.part(256, 16);
        self.connections_max() - of_logins - self.reserve()
    }

    /// The pool for connections whose principals are known.
    pub(super) fn pool(self) -> FairShare {
        FairShare::new(self.open(), self.reserve())
    }

    fn reserve(self) -> u64 {
        self.part(320, 6)
    }

    /// A part is at least 1/64 of a high limit, and at most `1 / divisor` of a low limit.
    fn part(self, usual: u64, divisor: u64) -> u64 {
        usual.clamp(self.0 / 64, self.0 / divisor)
    }
}
