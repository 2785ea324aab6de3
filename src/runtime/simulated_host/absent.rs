//! No hosts: a type without values, so that the compiler removes what would run on one.

use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;

use tokio::task::AbortHandle;

/// There is none.
#[derive(Debug)]
pub struct Host(Infallible);

impl Host {
    /// `None`: the program runs on a real machine.
    #[must_use]
    pub fn current() -> Option<Self> {
        None
    }

    /// Never called, as the next one.
    #[must_use]
    pub fn step_time(&self) -> Duration {
        match self.0 {}
    }

    /// Never called.
    pub fn owns(&self, _: AbortHandle) {
        match self.0 {}
    }
}

/// The future as it is.
pub fn attach<F: Future + Unpin>(future: F) -> F {
    future
}
