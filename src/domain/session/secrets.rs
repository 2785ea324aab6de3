//! The secrets that resume a session, and the claims that present them.

use std::sync::Arc;

use super::record::Host;
use crate::hash::digest;
use crate::limits;

/// Hashes of the secrets that resume a session.
///
/// A client may never have received the newest secret, so the one that it presented last stays
/// valid until it presents a newer one. So does each secret that was issued in exchange for it: a
/// client that asks several nodes at once may hold any of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Secrets {
    /// The newest that was issued.
    pub(crate) current: [u8; 32],
    /// The one that was presented last.
    pub(crate) previous: Option<[u8; 32]>,
    /// Issued in exchange for the same one before the newest, oldest first. Usually there are none.
    earlier: Option<Arc<Vec<[u8; 32]>>>,
}

/// A node's claim to serve a session.
#[derive(Debug)]
pub(crate) struct Claim {
    /// Hash of the secret that the client presented.
    pub(crate) shown: [u8; 32],
    /// Hash of the secret for the next claim.
    pub(crate) next: [u8; 32],
    /// The epoch that the claiming node saw; none in logs of earlier versions.
    pub(crate) from_epoch: Option<u32>,
    pub(crate) host: Host,
}

impl Secrets {
    pub(crate) fn new(
        current: [u8; 32],
        previous: Option<[u8; 32]>,
        earlier: Vec<[u8; 32]>,
    ) -> Self {
        Self { current, previous, earlier: (!earlier.is_empty()).then(|| Arc::new(earlier)) }
    }

    pub(crate) fn earlier(&self) -> &[[u8; 32]] {
        self.earlier.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Whether the presented secret resumes the session.
    pub(crate) fn admit(&self, claim: &Claim) -> bool {
        let Self { current, previous, .. } = self;
        match claim.from_epoch {
            Some(_) => self.hold(&claim.shown),
            None => *current == claim.shown || *previous == Some(claim.shown),
        }
    }

    pub(super) fn hold(&self, shown: &[u8; 32]) -> bool {
        self.current == *shown || self.previous == Some(*shown) || self.earlier().contains(shown)
    }

    /// The secrets after one was presented and the next one issued.
    pub(super) fn advanced(&self, claim: &Claim) -> Self {
        let mut earlier = Vec::new();
        // Presenting an issued secret proves that it arrived. Presenting the former one again
        // proves nothing about those issued in exchange for it.
        if claim.from_epoch.is_some() && self.previous == Some(claim.shown) {
            let room = limits::SECRETS_GIVEN_MAX - 1;
            earlier.extend(self.earlier().iter().chain([&self.current]));
            earlier.drain(..earlier.len().saturating_sub(room));
        }
        Self::new(claim.next, Some(claim.shown), earlier)
    }

    pub(super) fn digest(&self) -> u64 {
        let previous = self.previous.as_ref().map_or(&[][..], |hash| &hash[..]);
        digest(&[&self.current[..], previous, self.earlier().as_flattened()].concat())
    }
}
