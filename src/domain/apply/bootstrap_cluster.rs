//! Bootstrap the cluster: the first command of its log. Idempotent by content.

use std::collections::BTreeMap;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::{ADMINISTRATOR, ClusterIdentity, Configuration};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{ClusterId, Lineage, NodeId, SessionId};
use crate::limits;
use crate::node::feature_level::FeatureLevel;
use crate::node::members::{Member, MemberRole};
use crate::outcome::{Outcome, Rejection};
use crate::security::script::AnonymousPolicy;
use crate::topic::tree::TopicTree;

/// Bootstrap the cluster: the first command of its log.
#[derive(Debug, Clone, PartialEq)]
pub struct BootstrapCluster {
    pub cluster: ClusterId,
    /// Its first lineage.
    pub lineage: Lineage,
    /// The initial members, all voters.
    pub members: BTreeMap<NodeId, Member>,
    /// The administrator's password, as an argon2id PHC string.
    pub admin_password: String,
    /// Clients may connect without credentials.
    pub anonymous: bool,
    /// The level at which the cluster begins. From [`FeatureLevel::OLDEST`] it rises only when all members have started, but
    /// releases up to level 8 cannot read any other.
    pub feature_level: FeatureLevel,
}

#[derive(Archive, Serialize)]
struct NameV1 {
    node: u64,
    name: String,
}

#[derive(Archive, Serialize)]
struct MemberV2 {
    node: u64,
    nonce: u64,
    name: String,
}

#[derive(Archive, Serialize)]
struct BootstrapClusterV3 {
    bootstrap: BootstrapClusterV2,
    feature_level: u8,
}

#[derive(Archive, Serialize)]
struct BootstrapClusterV2 {
    cluster: u64,
    lineage: u64,
    members: Vec<MemberV2>,
    admin_password: String,
    anonymous: bool,
}

#[derive(Archive, Serialize)]
struct BootstrapClusterV1 {
    cluster: u64,
    lineage: u64,
    names: Vec<NameV1>,
    admin_password: String,
    anonymous: bool,
}

impl StoredCommand for BootstrapCluster {
    const VERSION: u16 = 3;

    fn write(&self) -> Packed {
        let Self { cluster, lineage, members, admin_password, anonymous, feature_level } =
            self.clone();
        let (cluster, lineage) = (cluster.0, lineage.0);
        let has_level = feature_level != FeatureLevel::OLDEST;
        if !has_level && members.values().all(|member| member.nonce == 0) {
            let name =
                |(node, member): (NodeId, Member)| NameV1 { node: node.0, name: member.name };
            let names = members.into_iter().map(name).collect();
            return pack(
                1,
                &BootstrapClusterV1 { cluster, lineage, names, admin_password, anonymous },
            );
        }
        let member = |(node, member): (NodeId, Member)| MemberV2 {
            node: node.0,
            nonce: member.nonce,
            name: member.name,
        };
        let members = members.into_iter().map(member).collect();
        let bootstrap = BootstrapClusterV2 { cluster, lineage, members, admin_password, anonymous };
        match has_level {
            true => pack(3, &BootstrapClusterV3 { bootstrap, feature_level: feature_level.0 }),
            false => pack(2, &bootstrap),
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        if version == 1 {
            let archive: &ArchivedBootstrapClusterV1 = access(bytes)?;
            let names = archive.names.iter();
            let founder = |name: &ArchivedNameV1| founder(name.node.to_native(), 0, &name.name);
            return Ok(Self {
                cluster: ClusterId(archive.cluster.to_native()),
                lineage: Lineage(archive.lineage.to_native()),
                members: names.map(founder).collect(),
                admin_password: archive.admin_password.to_string(),
                anonymous: archive.anonymous,
                feature_level: FeatureLevel::OLDEST,
            });
        }
        let (archive, feature_level): (&ArchivedBootstrapClusterV2, _) = match version {
            2 => (access(bytes)?, FeatureLevel::OLDEST),
            _ => {
                let ArchivedBootstrapClusterV3 { bootstrap, feature_level } = access(bytes)?;
                (bootstrap, FeatureLevel(*feature_level))
            }
        };
        if feature_level < FeatureLevel::OLDEST {
            return Err(CommandError::Malformed);
        }
        let members = archive.members.iter();
        let founder = |member: &ArchivedMemberV2| {
            founder(member.node.to_native(), member.nonce.to_native(), &member.name)
        };
        Ok(Self {
            cluster: ClusterId(archive.cluster.to_native()),
            lineage: Lineage(archive.lineage.to_native()),
            members: members.map(founder).collect(),
            admin_password: archive.admin_password.to_string(),
            anonymous: archive.anonymous,
            feature_level,
        })
    }

    fn sample() -> Self {
        let voter =
            |name: &str| Member { name: name.to_owned(), nonce: 0, role: MemberRole::Voter };
        Self {
            cluster: ClusterId(0x21),
            lineage: Lineage(0x22),
            members: [(samples::NODE, voter("n1")), (NodeId(0x12), voter("n2"))].into(),
            admin_password: "$argon2id$v=19$x".to_owned(),
            anonymous: true,
            feature_level: FeatureLevel::OLDEST,
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            cluster: ClusterId(u64::from(choices.below(2))),
            lineage: Lineage(7),
            members: BTreeMap::from([(choices.node(), {
                let nonce = u64::from(choices.below(3));
                Member { name: choices.text(&["n1", "n2"]), nonce, role: MemberRole::Voter }
            })]),
            admin_password: choices.text(&["$argon2id$one", "$argon2id$two"]),
            anonymous: choices.one_in(2),
            feature_level: if choices.one_in(8) {
                FeatureLevel::NEWEST
            } else {
                FeatureLevel::OLDEST
            },
        }
    }
}

fn founder(node: u64, nonce: u64, name: &str) -> (NodeId, Member) {
    (NodeId(node), Member { name: name.to_owned(), nonce, role: MemberRole::Voter })
}

impl InternalRules for BootstrapCluster {
    fn describe(&self, _: &TopicTree) -> String {
        "change the configuration".to_owned()
    }
}

impl BootstrapCluster {
    pub(crate) fn apply(
        self,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let identity = ClusterIdentity { cluster: self.cluster, lineage: self.lineage };
        if let Some(existing) = configuration.identity() {
            let repeated = existing == identity;
            return if repeated { Ok(Outcome::Done) } else { Err(Rejection::AlreadyBootstrapped) };
        }
        let fits = self.members.len() <= limits::MEMBERS_MAX
            && self.members.values().all(|one| one.name.len() <= limits::NODE_NAME_BYTES_MAX)
            && self.admin_password.len() <= limits::PASSWORD_HASH_BYTES_MAX;
        if !fits {
            return Err(Rejection::TooMany);
        }
        configuration.set_identity(identity);
        // Earlier versions did not record this: their logs have to give the state that they had.
        if self.members.values().any(|member| member.nonce != 0) {
            configuration.members_mut().set_changed(context.index.entry());
        }
        for (node, member) in self.members {
            configuration.members_mut().set(node, member);
        }
        let policy = if self.anonymous { AnonymousPolicy::Allow } else { AnonymousPolicy::Deny };
        configuration.change_unversioned(|store| {
            store.set_password(ADMINISTRATOR.to_owned(), Some(self.admin_password));
            store.set_anonymous(policy);
        });
        configuration.restore_feature_level(self.feature_level.max(configuration.feature_level()));
        effects.push(Effect::Configuration);
        Ok(Outcome::Done)
    }
}
