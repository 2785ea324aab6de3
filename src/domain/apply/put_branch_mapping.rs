//! Put a branch mapping: which topics sessions see at a branch.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, PairV1, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::identity::Identity;
use crate::security::permission::PathPermission;
use crate::security::rights::KnownRights;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;
use crate::trees::{BranchMapping, MappingAuthor, MappingRow};

/// Put a branch mapping in place of that of the same branch. Without rows it only removes that.
#[derive(Debug, Clone, PartialEq)]
pub struct PutBranchMapping {
    /// The branch of the session tree.
    pub branch: TopicPath,
    /// A session filter and a branch of the topic tree each; the host has checked them.
    pub rows: Vec<(String, TopicPath)>,
}

#[derive(Archive, Serialize)]
struct PutBranchMappingV1 {
    branch: String,
    /// The filter is the key.
    rows: Vec<PairV1>,
}

impl StoredCommand for PutBranchMapping {
    fn write(&self) -> Packed {
        let rows = self.rows.iter().map(|(filter, target)| (filter.clone(), target.to_string()));
        pack(1, &PutBranchMappingV1 { branch: self.branch.to_string(), rows: PairV1::of(rows) })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedPutBranchMappingV1 = access(bytes)?;
        let rows = archive.rows.iter();
        let rows = rows.map(|row| Ok((row.key.to_string(), TopicPath::parse(&row.value)?)));
        let rows = rows.collect::<Result<_, CommandError>>()?;
        Ok(Self { branch: TopicPath::parse(&archive.branch)?, rows })
    }

    fn sample() -> Self {
        let target = TopicPath::parse("users/ann").expect("the path is legal");
        Self { branch: samples::path(), rows: vec![("Team is 'blue'".to_owned(), target)] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let row = |choices: &mut Choices<'_>| {
            (choices.text(&["all", "team is 'a'", "has floor", "?"]), choices.path())
        };
        let rows = (0..choices.below(3)).map(|_| row(choices)).collect();
        Self { branch: choices.path(), rows }
    }
}

impl CommandRules for PutBranchMapping {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        // `apply` checks the targets of the mapping that this one replaces.
        session.may_in_branch(PathPermission::ModifyTopic, self.branch.as_str())?;
        // Many rows may lead to one branch.
        let targets: BTreeSet<_> = self
            .rows
            .iter()
            .map(|(filter, target)| MappingRow::exposed_branch(filter, target))
            .collect();
        let may_expose = |target| session.may_in_branch(PathPermission::ExposeBranch, target);
        targets.into_iter().try_for_each(may_expose)
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        let verb = if self.rows.is_empty() { "remove" } else { "put" };
        let text = format!("{verb} {}", self.branch);
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::SessionTrees, text))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("map the branch {} of session trees", self.branch)
    }
}

impl PutBranchMapping {
    /// Without `rights` the sender may put nothing.
    pub(crate) fn apply(
        &self,
        sessions: &SessionTable,
        rights: &mut KnownRights,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let mapping = BranchMapping::new(self.branch.clone(), &self.rows)
            .map_err(|_| Rejection::InvalidBranchMapping)?;
        let sender = sessions.get(context.origin.session);
        let author =
            sender.filter(|_| context.rules.mappings_have_authors).map(|it| MappingAuthor {
                principal: it.principal().to_owned(),
                roles: it.roles().to_vec(),
                is_suspended: false,
            });
        let mut rights_of = |identity| rights.of(configuration.security(), identity);
        let lasting = author.as_ref().map(|author| rights_of(author.identity()));
        let rights = sender.map(|it| rights_of(Identity::of(it.profile())));
        // A permission that a session has only by its properties cannot be checked again later.
        if let Some((lasting, rights)) = lasting.as_ref().zip(rights.as_ref())
            && mapping.forbidden_target(lasting) != mapping.forbidden_target(rights)
        {
            return Err(Rejection::PermissionDenied);
        }
        // Its host may not have known the one that is replaced.
        let may_expose = |row: &MappingRow| {
            let target = MappingRow::exposed_branch(row.filter(), row.target());
            rights.as_ref().is_some_and(|rights| rights.may(PathPermission::ExposeBranch, target))
        };
        let former = configuration.trees().get(&self.branch);
        // Nobody may be able to expose the targets of a suspended one.
        if former.is_some_and(|it| !it.is_suspended() && !it.rows().iter().all(may_expose)) {
            return Err(Rejection::PermissionDenied);
        }
        let former = Arc::new(configuration.trees().clone());
        if !configuration.trees_mut().put(mapping.by(author))? {
            return Ok(Outcome::Unchanged);
        }
        let kept = former.bytes_after_change(&self.branch);
        effects.push(Effect::BranchMappings { former, kept });
        Ok(Outcome::Done)
    }
}
