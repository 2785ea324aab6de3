//! Replace password hashes with other hashes of the same passwords. Idempotent by content.

use std::collections::BTreeMap;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::Decision;
use crate::id::SessionId;
use crate::limits::PASSWORD_HASH_BYTES_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::security::script::ARGON2ID;
use crate::topic::tree::TopicTree;

/// Replace imported password hashes, after a node has checked the passwords. The passwords stay the same, so this is no change
/// of the rules: it makes no version, ignores locks, and concerns no session.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplaceHashes {
    pub replacements: Vec<HashReplacement>,
}

/// It is skipped unless the principal still has the former hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HashReplacement {
    pub principal: String,
    pub former: String,
    /// An argon2id PHC string.
    pub hash: String,
}

#[derive(Archive, Serialize)]
struct HashReplacementV1 {
    principal: String,
    former: String,
    hash: String,
}

#[derive(Archive, Serialize)]
struct ReplaceHashesV1 {
    replacements: Vec<HashReplacementV1>,
}

impl StoredCommand for ReplaceHashes {
    fn write(&self) -> Packed {
        let stored = |one: &HashReplacement| {
            let HashReplacement { principal, former, hash } = one.clone();
            HashReplacementV1 { principal, former, hash }
        };
        pack(1, &ReplaceHashesV1 { replacements: self.replacements.iter().map(stored).collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedReplaceHashesV1 = access(bytes)?;
        let replacements = archive.replacements.iter().map(|one| HashReplacement {
            principal: one.principal.to_string(),
            former: one.former.to_string(),
            hash: one.hash.to_string(),
        });
        Ok(Self { replacements: replacements.collect() })
    }

    fn sample() -> Self {
        let [principal, former, hash] = ["ann", "$7$x", "$argon2id$y"].map(str::to_owned);
        Self { replacements: vec![HashReplacement { principal, former, hash }] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let replacement = HashReplacement {
            principal: choices.text(&["admin", "ann", "bob"]),
            former: choices.text(&["$argon2id$one", "$argon2id$x"]),
            hash: choices.text(&["$argon2id$two", "no hash"]),
        };
        Self { replacements: vec![replacement] }
    }
}

impl InternalRules for ReplaceHashes {
    fn describe(&self, _: &TopicTree) -> String {
        "replace imported password hashes".to_owned()
    }
}

impl ReplaceHashes {
    /// Replacements in one command.
    pub const REPLACEMENTS_MAX: usize = 64;

    pub(crate) fn apply(&self, configuration: &mut Configuration) -> Decision {
        if self.replacements.len() > Self::REPLACEMENTS_MAX {
            return Err(Rejection::TooMany);
        }
        // A snapshot has the rules as a script, which must be legal.
        let is_legal = |one: &HashReplacement| {
            one.hash.starts_with(ARGON2ID) && one.hash.len() <= PASSWORD_HASH_BYTES_MAX
        };
        if !self.replacements.iter().all(is_legal) {
            return Err(Rejection::InvalidScript);
        }
        let due: BTreeMap<(&str, &str), &str> = (self.replacements.iter())
            .filter(|one| configuration.password(&one.principal) == Some(one.former.as_str()))
            .map(|one| ((one.principal.as_str(), one.former.as_str()), one.hash.as_str()))
            .collect();
        if due.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        configuration.replace_hashes(&due);
        Ok(Outcome::Done)
    }
}
