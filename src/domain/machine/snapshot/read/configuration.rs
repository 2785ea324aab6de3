//! The configuration of the cluster: its identity, members and runs, the passwords of old versions, branch mappings and
//! metric collectors.

use super::body::Body;
use super::error::RestoreError;
use super::{Reader, WITH_LEVELS, WITH_MEMBERS};
use crate::collectors::{Collector, CollectorDefinition};
use crate::configuration::{ClusterIdentity, NodeRun};
use crate::id::{ClusterId, Index, Lineage, NodeId};
use crate::machine::snapshot::kind;
use crate::node::backup::BackupRecord;
use crate::node::feature_level::FeatureLevel;
use crate::node::members::{Member, MemberRole};
use crate::trees::{BranchMapping, MappingAuthor};

impl Reader {
    pub(super) fn configuration(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let configuration = &mut self.machine.configuration;
        let is_double = match body.kind {
            kind::IDENTITY => {
                let identity = ClusterIdentity {
                    cluster: ClusterId(body.u64()?),
                    lineage: Lineage(body.u64()?),
                };
                let is_double = configuration.identity().is_some();
                configuration.set_identity(identity);
                is_double
            }
            kind::MEMBER => {
                let node = NodeId(body.u64()?);
                let (nonce, role) = match self.version {
                    0..WITH_MEMBERS => (0, MemberRole::Voter),
                    _ => (body.u64()?, {
                        MemberRole::from_code(body.u8()?).ok_or_else(|| body.illegal("role"))?
                    }),
                };
                let is_double = configuration.members().get(node).is_some();
                let member = Member { name: body.text()?, nonce, role };
                configuration.members_mut().set(node, member);
                is_double
            }
            kind::RUN => {
                let (node, incarnation) = (NodeId(body.u64()?), body.u64()?);
                let feature_level = match self.version {
                    0..WITH_LEVELS => FeatureLevel::OLDEST,
                    _ => body.feature_level()?,
                };
                let is_double = configuration.runs().any(|(other, _)| other == node);
                configuration.set_run(node, NodeRun { incarnation, feature_level });
                is_double
            }
            _ => {
                let (principal, password) = (body.text()?, body.text()?);
                let store = &mut self.security.unversioned;
                let is_double = store.principal(&principal).is_some();
                store.set_password(principal, Some(password));
                is_double
            }
        };
        if is_double { Err(RestoreError::Double { kind: body.kind }) } else { Ok(()) }
    }

    pub(super) fn backup(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        self.machine.configuration.set_backup(Some(BackupRecord {
            store: body.u64()?,
            entry: body.u64()?,
            snapshot: body.u64()?,
            reported_ms: body.u64()?,
            wanted_snapshot: body.u64()?,
            is_stopped: body.u64()? != 0,
        }));
        Ok(())
    }

    pub(super) fn capacity(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (node, bytes) = (NodeId(body.u64()?), body.u64()?);
        let capacities = self.machine.configuration.capacities_mut();
        if capacities.of(node).is_some() {
            return Err(RestoreError::Double { kind: body.kind });
        }
        capacities.set(node, Some(bytes));
        Ok(())
    }

    pub(super) fn mapping(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let trees = self.machine.configuration.trees_mut();
        if self.after != kind::MAPPING {
            let changes = body.u32()?;
            trees.restore_version(changes);
            return if changes > 0 { Ok(()) } else { Err(body.illegal("number of changes")) };
        }
        let branch = body.path()?;
        // Grows by what is there.
        let rows = (0..body.u32()?).map(|_| Ok((body.text()?, body.path()?)));
        let rows = rows.collect::<Result<Vec<_>, RestoreError>>()?;
        let mapping = BranchMapping::new(branch, &rows).map_err(|_| body.illegal("mapping"))?;
        let mut author = None;
        if !body.bytes.is_empty() {
            let is_suspended = body.flags(1, "suspended")? == 1;
            author =
                Some(MappingAuthor { principal: body.text()?, roles: body.texts()?, is_suspended });
        }
        match trees.restore(mapping.by(author)) {
            true => Ok(()),
            false => Err(RestoreError::Double { kind: body.kind }),
        }
    }

    pub(super) fn collector(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (put, name) = (Index(body.u64()?), body.text()?);
        let definition = CollectorDefinition::decode(&body.rest());
        let collector =
            definition.and_then(|definition| Collector::new(name, definition, put).ok());
        let collector = collector.ok_or_else(|| body.illegal("definition"))?;
        match self.machine.configuration.collectors_mut().put(collector) {
            Ok(true) => Ok(()),
            _ => Err(RestoreError::Double { kind: body.kind }),
        }
    }
}
