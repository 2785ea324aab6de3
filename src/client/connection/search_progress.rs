//! Progress of a client's search for a node.

use std::fmt;

use tokio::sync::watch;

use crate::error::{AttemptFailed, Failures};

/// The progress of a search for a node: which addresses were tried, and with what result. It is empty while a node is
/// serving the session.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Search {
    /// The addresses that have not responded yet.
    pub asked: Vec<String>,
    /// The most recent failure for each of the other addresses.
    pub failures: Failures,
}

impl fmt::Display for Search {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.asked.is_empty() {
            write!(formatter, "no answer yet from {}", self.asked.join(", "))?;
        }
        let separator = if self.asked.is_empty() { "" } else { "; " };
        match self.failures.is_empty() {
            true => Ok(()),
            false => write!(formatter, "{separator}{}", self.failures),
        }
    }
}

/// Publishes a client's searches, if the program asked for them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Board<'a>(pub(crate) Option<&'a watch::Sender<Search>>);

impl Board<'_> {
    fn change(&self, change: impl FnOnce(&mut Search)) {
        if let Some(search) = &self.0 {
            search.send_modify(change);
        }
    }

    /// This address is being tried.
    pub(crate) fn asks(&self, address: &str) {
        self.change(|search| {
            if !search.asked.iter().any(|asked| asked == address) {
                search.asked.push(address.to_owned());
            }
        });
    }

    /// An address has failed.
    pub(crate) fn failed(&self, failure: &AttemptFailed) {
        self.change(|search| {
            search.asked.retain(|asked| asked != failure.address());
            search.failures.note(failure.clone());
        });
    }

    /// A node was found, or the search was given up.
    pub(crate) fn is_over(&self) {
        self.change(|search| *search = Search::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_lists_each_address_once() {
        let (sender, search) = watch::channel(Search::default());
        let board = Board(Some(&sender));
        let silent = |address: &str| AttemptFailed::NoSuchHost { address: address.to_owned() };
        for address in ["n1:1", "n2:1", "n3:1"] {
            board.asks(address);
        }
        board.failed(&silent("n2:1"));
        board.asks("n2:1");
        board.failed(&silent("n2:1"));
        let text = search.borrow().to_string();
        assert_eq!(text, "no answer yet from n1:1, n3:1; n2:1: no such host");
        board.is_over();
        assert_eq!(search.borrow().to_string(), "");
    }
}
