//! A node joins a formed cluster: it asks any member, which has it recorded by the log.
//!
//! ```text
//! request = version u8 · replica u8 · feature level u8 [ · the member that it was, see `directory::former_member` ]
//! answer  = 0 · phase, see `bootstrap::phase`: the cluster with the node as a member
//!         | 1 · text: why it cannot join now
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use crate::bootstrap::phase::BootstrapPhase;
use crate::cluster::{Lane, Lanes, Peers, Roster};
use crate::consensus::raft_codec::{CodecError, need, take_flag};
use crate::directory::former_member::FormerMember;
use crate::log_state::{AppliedLog, Outdated};
use crate::peer::{self, IncomingStream, Mesh};
use quorate_domain::command::{AddMember, Command, SetMemberRole};
use quorate_domain::id::NodeId;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::{MemberRole, Members};
use quorate_domain::node::name::NodeName;
use quorate_domain::outcome::Outcome;
use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::event;

const VERSION: u8 = 1;
const JOINED: u8 = 0;
const REFUSED: u8 = 1;
/// How long a member may take to have the node recorded.
const RECORD_PATIENCE: Duration = Duration::from_secs(5);
/// How long a node waits for the answer.
const ANSWER_PATIENCE: Duration = Duration::from_secs(8);
/// Bytes of a refusal's text.
const REASON_BYTES_MAX: usize = 1_024;

/// What a node that wants to join tells of itself, beside its hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Applicant {
    /// It serves clients and never votes.
    pub(crate) replica: bool,
    /// The newest that it can read.
    pub(crate) feature_level: FeatureLevel,
    /// The member that it was.
    pub(crate) former: Option<FormerMember>,
}

impl Applicant {
    fn encode(self) -> Bytes {
        let mut request = vec![VERSION, u8::from(self.replica), self.feature_level.0];
        request.extend(self.former.into_iter().flat_map(FormerMember::encode));
        Bytes::from(request)
    }

    fn decode(request: &[u8]) -> Option<Self> {
        let (&[version, replica, level], former) = request.split_first_chunk()?;
        (version == VERSION).then(|| Self {
            replica: replica == 1,
            feature_level: FeatureLevel(level),
            former: FormerMember::decode(former),
        })
    }
}

/// Asks a member to record this node. Returns the members with this node among them, or why it
/// cannot join now.
pub(crate) async fn ask_to_join(
    mesh: &Mesh,
    member: &NodeName,
    applicant: Applicant,
    clock: Clock,
) -> Result<Roster, String> {
    let request = applicant.encode();
    let deadline = clock.now() + ANSWER_PATIENCE;
    let answer = mesh.call(member, peer::Lane(Lane::Join as u8), request, deadline).await;
    let answer = answer.map_err(|error| format!("{member} does not answer: {error}"))?;
    take_answer(answer).map_err(|error| format!("{member} answers illegibly: {error}"))?
}

/// Serves the nodes that want to join.
#[derive(Debug, Clone)]
pub(crate) struct JoinServer {
    pub(crate) log_state: AppliedLog,
    pub(crate) peers: Peers,
}

impl JoinServer {
    pub(crate) fn register(self, lanes: &mut Lanes) {
        let server = Arc::new(self);
        lanes.register(Lane::Join, move |stream| Arc::clone(&server).serve(stream));
    }

    async fn serve(self: Arc<Self>, mut stream: IncomingStream) {
        let Ok(Some(request)) = stream.request().await else { return };
        let Some(applicant) = Applicant::decode(&request) else { return };
        let answer = self.record(&stream.peer, applicant).await;
        if let Ok(roster) = &answer {
            let (node, name) = (roster.id(&stream.peer).unwrap_or_default(), &stream.peer);
            tracing::info!(event = event::MEMBER_ADDED, %node, %name, "a node joins the cluster");
        }
        // The node asks again if it has not received it.
        let _gone = stream.reply(answer_bytes(answer)).await;
    }

    async fn record(&self, name: &NodeName, applicant: Applicant) -> Result<Roster, String> {
        let Applicant { replica, feature_level: own, former } = applicant;
        let hello = self.peers.mesh().peers().get(name).map(|info| info.hello.clone());
        let hello = hello.filter(|hello| hello.cluster.is_none());
        let nonce = hello.ok_or("it belongs to a cluster, or is gone")?.directory_nonce;
        // The others would take the new member's settings as proof that all have agreed to them.
        if self.peers.mesh().hello().switches_change.is_some() {
            return Err("the members have not finished changing replication.topics".to_owned());
        }
        self.check_level(own, name, nonce).await?;
        if let Some((node, member)) = self.members()?.named(name.as_str())
            && former == Some(FormerMember { node, nonce: member.nonce })
            && member.nonce != nonce
        {
            self.dismiss(node, member.role).await?;
            return Err(format!("member {node}, which it was, is being removed"));
        }
        // A node that waits asks again and again: only a new name is worth an entry of the log.
        if self.members()?.named(name.as_str()).is_none() {
            let add = AddMember { name: name.as_str().to_owned(), nonce, replica };
            let added = self.log_state.propose(&Command::AddMember(add), RECORD_PATIENCE).await;
            if let (Outcome::Rejected(reason), _) = added.map_err(|error| error.to_string())? {
                return Err(reason.to_string());
            }
        }
        // It may have risen until the node was recorded; from then on the node's own counts.
        self.check_level(own, name, nonce).await?;
        let members = self.members()?;
        self.peers.roster_view().follow(&members, false);
        let roster = self.peers.roster();
        match (members.named(name.as_str()), roster.member(name)) {
            (Some((node, member)), _)
                if member.nonce == nonce && member.role == MemberRole::Leaving =>
            {
                Err(format!("member {node}, which it was, is being removed"))
            }
            (Some((holder, member)), _) if member.nonce != nonce => Err(format!(
                "the name {name} belongs to member {holder}, whose directory is another one; \
                 `quorate cluster replace {name}` removes that member if it is gone for good"
            )),
            (Some(_), Some(entry)) if entry.nonce == nonce => Ok(roster.as_ref().clone()),
            _ => Err("it is not recorded yet".to_owned()),
        }
    }

    /// Refuses a node that cannot read what the log may contain, and removes it if it has been recorded.
    async fn check_level(
        &self,
        own: FeatureLevel,
        name: &NodeName,
        nonce: u64,
    ) -> Result<(), String> {
        let cluster = self.log_state.state.view().configuration().feature_level();
        if own >= cluster {
            return Ok(());
        }
        let members = self.members()?;
        if let Some((node, member)) = members.named(name.as_str())
            && member.nonce == nonce
        {
            self.dismiss(node, member.role).await?;
        }
        Err(Outdated { cluster, own }.to_string())
    }

    /// Has a member removed, unless that has begun.
    async fn dismiss(&self, node: NodeId, role: MemberRole) -> Result<(), String> {
        if role == MemberRole::Leaving {
            return Ok(());
        }
        let role = Some(MemberRole::Leaving);
        let leave = Command::SetMemberRole(SetMemberRole { node, role, asked_by: None });
        let leaves = self.log_state.propose(&leave, RECORD_PATIENCE).await;
        match leaves.map_err(|error| error.to_string())? {
            (Outcome::Rejected(reason), _) => Err(reason.to_string()),
            _ => Ok(()),
        }
    }

    /// The members, once the cluster is bootstrapped.
    fn members(&self) -> Result<Members, String> {
        let state = self.log_state.state.view();
        let configuration = state.configuration();
        let is_formed = configuration.identity().is_some();
        let members = is_formed.then(|| configuration.members().clone());
        members.ok_or_else(|| "the cluster is still being formed".to_owned())
    }
}

fn answer_bytes(answer: Result<Roster, String>) -> Bytes {
    let mut buffer = BytesMut::with_capacity(256);
    match answer {
        Ok(roster) => {
            buffer.put_u8(JOINED);
            BootstrapPhase::Formed { roster, begun: false }.put(&mut buffer);
        }
        Err(reason) => {
            buffer.put_u8(REFUSED);
            let end = reason.floor_char_boundary(REASON_BYTES_MAX);
            buffer.put_slice(reason.get(..end).unwrap_or_default().as_bytes());
        }
    }
    buffer.freeze()
}

fn take_answer(mut answer: Bytes) -> Result<Result<Roster, String>, CodecError> {
    need(&answer, 1, "answer to a node that joins")?;
    if take_flag(&mut answer, "refusal")? {
        return Ok(Err(String::from_utf8_lossy(&answer).into_owned()));
    }
    match BootstrapPhase::take(&mut answer)? {
        BootstrapPhase::Formed { roster, .. } => Ok(Ok(roster)),
        _ => Err(CodecError::Illegal { what: "phase of a formed cluster", value: 0 }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::{ClusterId, Lineage};

    #[test]
    fn answers_come_back() {
        let (cluster, lineage) = (ClusterId(4), Lineage(5));
        let roster = Roster { cluster, lineage, changed: 6, members: vec![] };
        for answer in [Ok(roster), Err("not now".to_owned())] {
            let bytes = answer_bytes(answer.clone());
            assert_eq!(take_answer(bytes.clone()), Ok(answer));
            assert!(take_answer(bytes.slice(..0)).is_err());
        }
        let long = answer_bytes(Err("ü".repeat(REASON_BYTES_MAX)));
        assert!(take_answer(long).unwrap().unwrap_err().len() <= REASON_BYTES_MAX);
        assert!(take_answer(Bytes::from_static(&[JOINED, 2, 0])).is_err());
    }

    #[test]
    fn requests_come_back() {
        for former in [None, Some(FormerMember { node: NodeId(4), nonce: 5 })] {
            let applicant = Applicant { replica: true, feature_level: FeatureLevel(3), former };
            let request = applicant.encode();
            assert_eq!(Applicant::decode(&request), Some(applicant));
            assert_eq!(Applicant::decode(&request[..2]), None);
        }
    }
}
