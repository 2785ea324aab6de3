//! Put a remote server: another cluster whose topics are copied from now on.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::limits::PAGE_VISITS_MAX;
use crate::node::address::NodeAddress;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::{GlobalPermission, PathPermission};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;
use crate::topic::tree::TopicTree;
use crate::topic::tree::remotes::RemoteDefinition;

/// Put a remote server, or another definition for the one of its name.
#[derive(Debug, Clone, PartialEq)]
pub struct PutRemote {
    /// What it is; its host has checked it.
    pub definition: RemoteDefinition,
}

#[derive(Archive, Serialize)]
struct PutRemoteV1 {
    name: String,
    addresses: Vec<String>,
    selector: String,
    branch: String,
    principal: String,
    credentials: String,
}

impl StoredCommand for PutRemote {
    fn write(&self) -> Packed {
        let RemoteDefinition { name, addresses, selector, branch, principal, credentials } =
            self.definition.clone();
        let addresses = addresses.iter().map(NodeAddress::to_string).collect();
        let branch = branch.to_string();
        pack(1, &PutRemoteV1 { name, addresses, selector, branch, principal, credentials })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedPutRemoteV1 = access(bytes)?;
        let addresses = archive.addresses.iter().map(|address| NodeAddress::parse(address));
        let definition = RemoteDefinition {
            name: archive.name.to_string(),
            addresses: addresses.collect::<Result<_, _>>().map_err(|_| CommandError::Malformed)?,
            selector: archive.selector.to_string(),
            branch: TopicPath::parse(&archive.branch)?,
            principal: archive.principal.to_string(),
            credentials: archive.credentials.to_string(),
        };
        Ok(Self { definition })
    }

    fn sample() -> Self {
        let address = |text| NodeAddress::parse(text).expect("the address is legal");
        let definition = RemoteDefinition {
            name: "paris".to_owned(),
            addresses: vec![address("10.0.0.1:7400"), address("paris.example:7400")],
            selector: "?prices//".to_owned(),
            branch: TopicPath::parse("remote/paris").expect("the path is legal"),
            principal: "link".to_owned(),
            credentials: "paris-link".to_owned(),
        };
        Self { definition }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let branch = TopicPath::parse(&choices.text(&["r", "r/s", "z", "b/c", "r"]));
        let name = choices.text(&["r", "s", "t"]);
        let address = NodeAddress::parse("10.0.0.1:7400").expect("the address is legal");
        let definition = RemoteDefinition {
            credentials: name.clone(),
            name,
            addresses: vec![address],
            selector: choices.selector(),
            branch: branch.expect("the paths are legal"),
            principal: String::new(),
        };
        Self { definition }
    }
}

impl CommandRules for PutRemote {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may_globally(GlobalPermission::ControlServer)?;
        session.may_in_branch(PathPermission::ModifyTopic, self.definition.branch.as_str())
    }

    fn audit_note(&self, sender: SessionId, sessions: &SessionTable) -> Option<AuditNote> {
        let text = format!("put the remote server {}", self.definition.name);
        Some(AuditNote::of(sessions.get(sender)?, AuditAct::Members, text))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("put the remote server {}", self.definition.name)
    }
}

impl PutRemote {
    pub(crate) fn apply(self, topics: &mut TopicTree, context: &Context) -> Decision {
        let definition = self.definition;
        definition.check().map_err(|_| Rejection::InvalidRemote)?;
        // Reference topics give way to the copies.
        let is_free = topics
            .range(PathRange::branch(&definition.branch))
            .enumerate()
            .all(|(visits, topic)| visits < PAGE_VISITS_MAX && topic.info().is_reference());
        match topics.remotes_mut().put(definition, context.index, is_free)? {
            true => Ok(Outcome::Done),
            false => Ok(Outcome::Unchanged),
        }
    }
}
