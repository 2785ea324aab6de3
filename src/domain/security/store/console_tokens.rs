//! The tokens in the cookies of the console.
//!
//! They open sessions like other tokens, and the same statements remove them. But they are not printed with the rules, and
//! a login is no version of the rules, so logins cannot push changes out of the history.

use imbl::{OrdMap, OrdSet};

use super::Token;
use crate::hash::{ItemKind, ItemSum, digest, item};

/// Tokens by their hashes, in hexadecimal digits. A clone is O(1).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ConsoleTokens {
    by_hash: OrdMap<String, Token>,
    /// Principal and hash.
    by_principal: OrdSet<(String, String)>,
    /// End and hash.
    by_expiry: OrdSet<(u64, String)>,
    sum: ItemSum,
}

impl ConsoleTokens {
    pub(crate) fn get(&self, hash: &str) -> Option<&Token> {
        self.by_hash.get(hash)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_hash.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Token)> {
        self.by_hash.iter().map(|(hash, token)| (hash.as_str(), token))
    }

    pub(crate) fn insert(&mut self, hash: String, token: Token) {
        self.remove(&hash);
        self.sum.add(item_of(&hash, &token));
        self.by_principal.insert((token.principal.clone(), hash.clone()));
        self.by_expiry.insert((token.until_ms, hash.clone()));
        self.by_hash.insert(hash, token);
    }

    pub(crate) fn remove(&mut self, hash: &str) {
        let Some(token) = self.by_hash.remove(hash) else { return };
        self.sum.remove(item_of(hash, &token));
        self.by_expiry.remove(&(token.until_ms, hash.to_owned()));
        self.by_principal.remove(&(token.principal, hash.to_owned()));
    }

    /// Removes at most `limit` tokens that are no longer valid.
    pub(crate) fn remove_expired(&mut self, now_ms: u64, limit: usize) {
        let expired = self.by_expiry.iter().take_while(|(until_ms, _)| *until_ms <= now_ms);
        let hashes = expired.take(limit).map(|(_, hash)| hash.clone()).collect();
        self.remove_all(hashes);
    }

    pub(crate) fn remove_of(&mut self, principal: &str) {
        self.remove_all(self.hashes_of(principal).cloned().collect());
    }

    pub(crate) fn hashes_of(&self, principal: &str) -> impl Iterator<Item = &String> {
        let first = (principal.to_owned(), String::new());
        let own = self.by_principal.range(first..).take_while(move |(name, _)| name == principal);
        own.map(|(_, hash)| hash)
    }

    fn remove_all(&mut self, hashes: Vec<String>) {
        for hash in hashes {
            self.remove(&hash);
        }
    }

    /// The part's share of the state hash; zero while it is empty.
    pub(crate) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// Computes the same from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        self.iter().map(|(hash, token)| item_of(hash, token)).collect::<ItemSum>().value()
    }
}

fn item_of(hash: &str, token: &Token) -> u64 {
    let words = [digest(hash.as_bytes()), digest(token.principal.as_bytes()), token.until_ms];
    item(ItemKind::ConsoleToken, words)
}
