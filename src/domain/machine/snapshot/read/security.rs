//! The security store with its revisions and logins, and the audit trail.

use std::sync::Arc;

use imbl::Vector;

use super::Reader;
use super::body::Body;
use super::error::RestoreError;
use crate::id::Index;
use crate::limits;
use crate::machine::snapshot::kind;
use crate::security::audit::{AuditAct, AuditNote, AuditRecord};
use crate::security::logins::{KeySet, Logins, Revocation};
use crate::security::revisions::{Revision, VersionedStore};
use crate::security::store::{ConsoleTokens, SecurityStore, Token};

/// The security store, whose items are still coming.
#[derive(Debug)]
pub(super) struct UnfinishedSecurity {
    /// The passwords of a store without revisions, beside the default rules.
    pub(super) unversioned: SecurityStore,
    /// Version and rights version.
    versions: Option<(u64, u32)>,
    /// The statements of the store, and of that before the oldest revision.
    rules: [String; 2],
    revisions: Vector<Revision>,
    logins: Logins,
    console_tokens: ConsoleTokens,
}

impl Default for UnfinishedSecurity {
    fn default() -> Self {
        Self {
            unversioned: SecurityStore::defaults(),
            versions: None,
            rules: Default::default(),
            revisions: Vector::new(),
            logins: Logins::default(),
            console_tokens: ConsoleTokens::default(),
        }
    }
}

impl UnfinishedSecurity {
    pub(super) fn item(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        match body.kind {
            kind::SECURITY => {
                self.versions = Some((body.u64()?, body.u32()?));
            }
            kind::RULE => {
                let of_base = body.flags(1, "store")?;
                let statement = body.text()?;
                let [store, base] = &mut self.rules;
                let rules = if of_base == 0 { store } else { base };
                rules.push_str(&statement);
                rules.push('\n');
            }
            _ => {
                let id = body.u64()?;
                let (version, at, wall_time_ms) = (body.u64()?, Index(body.u64()?), body.u64()?);
                let replaces = body.flags(1, "replaces")? == 1;
                let (principal, script) = (body.text()?, Arc::from(body.text()?));
                let next = self.revisions.last().map_or(version, |last| last.version + 1);
                if version != next || version == 0 || self.revisions.len() >= limits::REVISIONS_MAX
                {
                    return Err(body.illegal("version"));
                }
                let revision =
                    Revision { id, version, at, wall_time_ms, principal, replaces, script };
                self.revisions.push_back(revision);
            }
        }
        Ok(())
    }

    /// An item of what logins depend on beside the rules.
    pub(super) fn login_item(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        match body.kind {
            kind::KEY_SET => {
                let (changed_ms, issuer, url) = (body.u64()?, body.text()?, body.text()?);
                let set = KeySet { url, keys: Arc::from(body.text()?), changed_ms };
                self.logins.set_key_set(&issuer, Some(set));
            }
            kind::REVOCATION => {
                let (before_ms, entry) = (body.u64()?, body.u64()?);
                let is_blocked = body.flags(1, "blocked")? == 1;
                let record = Revocation { before_ms, is_blocked, entry };
                self.logins.set_revocation(&body.text()?, Some(record));
            }
            kind::CONSOLE_TOKEN => {
                let (until_ms, hash, principal) = (body.u64()?, body.text()?, body.text()?);
                self.console_tokens.insert(hash, Token { principal, until_ms });
            }
            _ => self.logins.set_last_logout(body.u64()?),
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<VersionedStore, RestoreError> {
        let logins = std::mem::take(&mut self.logins);
        let console_tokens = std::mem::take(&mut self.console_tokens);
        let mut security = self.finish_rules()?;
        *security.logins_mut() = logins;
        *security.console_tokens_mut() = console_tokens;
        Ok(security)
    }

    fn finish_rules(self) -> Result<VersionedStore, RestoreError> {
        let Self { unversioned, versions, rules: [store, base], revisions, .. } = self;
        let Some((version, rights_version)) = versions else {
            let mut security = VersionedStore::default();
            security.change_unversioned(|store| *store = unversioned);
            return Ok(security);
        };
        let illegal = |field| RestoreError::Illegal { kind: kind::SECURITY, field };
        if revisions.last().map(|last| last.version) != Some(version) {
            return Err(illegal("version"));
        }
        let restore = |rules: &str| SecurityStore::restore(rules).map_err(|_| illegal("statement"));
        let (store, base) = (restore(&store)?, restore(&base)?);
        Ok(VersionedStore::restored(store, base, revisions, version, rights_version))
    }
}

impl Reader {
    pub(super) fn audit(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (number, at, wall_time_ms) = (body.u64()?, Index(body.u64()?), body.u64()?);
        let act = AuditAct::from_code(body.u8()?).ok_or_else(|| body.illegal("act"))?;
        let count = body.u32()?;
        let (principal, address, text) = (body.text()?, body.text()?, body.text()?);
        let note = AuditNote { act, principal, address, text, count };
        let record = AuditRecord { number, at, wall_time_ms, note };
        match number < u64::MAX && self.machine.configuration.audit_mut().restore(record) {
            true => Ok(()),
            false => Err(body.illegal("number")),
        }
    }
}
