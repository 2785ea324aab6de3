//! The security store with its revisions, and the audit trail.

use std::sync::Arc;

use imbl::Vector;

use super::Reader;
use super::body::Body;
use super::error::RestoreError;
use crate::id::Index;
use crate::limits;
use crate::machine::snapshot::kind;
use crate::security::audit::{AuditAct, AuditNote, AuditRecord};
use crate::security::revisions::{Revision, VersionedStore};
use crate::security::store::SecurityStore;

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
}

impl Default for UnfinishedSecurity {
    fn default() -> Self {
        Self {
            unversioned: SecurityStore::defaults(),
            versions: None,
            rules: Default::default(),
            revisions: Vector::new(),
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

    pub(super) fn finish(self) -> Result<VersionedStore, RestoreError> {
        let Self { unversioned, versions, rules: [store, base], revisions } = self;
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
