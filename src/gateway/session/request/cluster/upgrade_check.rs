//! Reports what a higher feature level would refuse or change in this cluster, while a rollback is still possible.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};

use crate::context::GatewayContext;
use crate::metrics::members;
use crate::session::request::reads::{Reader, refused};
use crate::session::request::views::in_turn;
use quorate_domain::machine::Machine;
use quorate_domain::machine::upgrade::{Affected, Circumstances, Consequence, Forecast};
use quorate_domain::node::capacity::StateLimit;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::MemberRole;
use quorate_domain::security::permission::PathPermission;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::metrics::NodeMetrics;

/// How a finding affects the decision to raise the level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Something that works now would stop working.
    Refuses,
    /// The check is incomplete.
    Unknown,
    Changes,
}

/// One line of the report. Scripts rely on `kind`, and people read `text`.
#[derive(Debug)]
struct Finding {
    severity: Severity,
    kind: &'static str,
    text: String,
    affected: Affected,
}

/// What a member knows about itself, and the log does not record below feature level 7.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Abilities {
    newest_level: u64,
    /// The limit of each of its logs.
    capacity_bytes: Option<u64>,
    local_state_bytes: u64,
}

impl Abilities {
    pub(crate) fn of(context: &GatewayContext) -> Self {
        Self {
            newest_level: FeatureLevel::NEWEST.0.into(),
            capacity_bytes: context.replication.retention().state_bytes,
            local_state_bytes: context.local().map_or(0, |log| log.view().state_bytes()),
        }
    }

    pub(crate) fn to_json(self) -> String {
        let Self { newest_level, capacity_bytes, local_state_bytes } = self;
        let value = json!({
            "newest_level": newest_level,
            "capacity_bytes": capacity_bytes,
            "local_state_bytes": local_state_bytes,
        });
        value.to_string()
    }

    /// None for the answer of a member that is unreachable or runs an earlier release.
    fn from_json(text: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(text).ok()?;
        let number = |key: &str| value.get(key).and_then(Value::as_u64);
        Some(Self {
            newest_level: number("newest_level")?,
            capacity_bytes: number("capacity_bytes"),
            local_state_bytes: number("local_state_bytes")?,
        })
    }
}

/// The report for a rise to `level`, or to the newest level of this node.
///
/// # Errors
/// A refusal: this node does not know that level.
pub(in crate::session::request) async fn check(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    level: Option<u8>,
    view: Machine,
    patience: Duration,
) -> Result<Answer, Answer> {
    let now = view.configuration().feature_level();
    let level = level.map_or(FeatureLevel::NEWEST, FeatureLevel);
    if !(now..=FeatureLevel::NEWEST).contains(&level) {
        let text = format!(
            "feature level {level} cannot be checked: the cluster has level {now}, and this node supports up to level {}",
            FeatureLevel::NEWEST
        );
        return Err(refused(ErrorCode::FeatureLevel, &text, None));
    }
    let mut findings = Vec::new();
    if level > now {
        let clock = context.clock;
        let began = clock.now();
        let nodes = members::abilities(context, reader.session, patience).await;
        findings.extend(nodes.iter().filter_map(|node| of_member(node, level, &view)));
        findings.extend(of_levels(now, level));
        let keeps_unset_topics = context.replication.retention().keeps_unset_topics;
        let then = Circumstances { level, wall_time_ms: clock.wall_ms(), keeps_unset_topics };
        // The answer must arrive before the client gives up.
        let search = move || view.forecast(then, &|| clock.since(began) < patience.mul_f32(0.8));
        let mut forecast = in_turn(context, patience, search).await?;
        // The examples name topics.
        if reader.rights.decided_everywhere(PathPermission::ReadTopic) != Some(true) {
            for affected in forecast.consequences.values_mut() {
                affected.examples.clear();
            }
        }
        findings.extend(of_forecast(forecast));
    }
    findings.sort_by_key(|finding| finding.severity);
    let report = json!({
        "feature_level": now.0,
        "checked_level": level.0,
        "safe": findings.iter().all(|finding| finding.severity == Severity::Changes),
        "findings": findings.iter().map(Finding::to_json).collect::<Vec<_>>(),
    });
    Ok(Answer::UpgradeCheck { json: Bytes::from(report.to_string()) })
}

fn of_member(node: &NodeMetrics, level: FeatureLevel, view: &Machine) -> Option<Finding> {
    let name = &node.node;
    let finding = |severity, kind, text| {
        let affected = Affected { count: 1, examples: vec![name.clone()] };
        Some(Finding { severity, kind, text, affected })
    };
    if let Some(missing) = &node.missing {
        let text = format!("{name} did not answer ({}). Start it, and check again.", missing.text);
        return finding(Severity::Unknown, "member_unreachable", text);
    }
    let abilities = Abilities::from_json(&node.text);
    let Some(abilities) = abilities.filter(|it| it.newest_level >= level.0.into()) else {
        let text = format!("{name} runs an earlier release. Upgrade it, and check again.");
        return finding(Severity::Unknown, "member_outdated", text);
    };
    let configuration = view.configuration();
    if configuration.feature_level() >= FeatureLevel::BUDGETS || level < FeatureLevel::BUDGETS {
        return None;
    }
    let room = StateLimit { bytes: abilities.capacity_bytes? }.topics_bytes();
    let votes =
        configuration.members().named(name).is_some_and(|it| it.1.role == MemberRole::Voter);
    let needed = abilities.local_state_bytes.max(if votes { view.state_bytes() } else { 0 });
    if needed <= room {
        return None;
    }
    let text = format!(
        "The state has {needed} bytes, but {name} would admit new topics and larger values only up to {room} bytes. \
         Raise limits.state_bytes on {name}, or give it more memory."
    );
    finding(Severity::Refuses, "state_limit", text)
}

/// The changes that depend on future commands, which no search of the state can find.
fn of_levels(now: FeatureLevel, then: FeatureLevel) -> Option<Finding> {
    let (kind, text) = if now < FeatureLevel::CORRECTIONS && then >= FeatureLevel::CORRECTIONS {
        let text = "Level 6 corrects the results of some commands. Read the upgrade notes for feature level 5.";
        ("corrections", text)
    } else if then == FeatureLevel::BUDGETS {
        let text = "Level 7 refuses some expensive selectors and constraints that levels 6 and 8 accept. \
                    Go straight to level 8.";
        ("work_limit", text)
    } else {
        return None;
    };
    let affected = Affected::default();
    Some(Finding { severity: Severity::Changes, kind, text: text.to_owned(), affected })
}

fn of_forecast(forecast: Forecast) -> impl Iterator<Item = Finding> {
    let cut = forecast.is_cut.then(|| Finding {
        severity: Severity::Unknown,
        kind: "incomplete",
        text: "The search ran out of time. Check again on a node that is less busy.".to_owned(),
        affected: Affected::default(),
    });
    let found = forecast.consequences.into_iter().map(|(consequence, affected)| {
        let (severity, kind, text) = describe(consequence);
        Finding { severity, kind, text: text.to_owned(), affected }
    });
    found.chain(cut)
}

fn describe(consequence: Consequence) -> (Severity, &'static str, &'static str) {
    match consequence {
        Consequence::ViewLosesSource => (
            Severity::Refuses,
            "view_loses_source",
            "A view would remove the reference topics of these sources at their next update. Level 8 keeps them.",
        ),
        Consequence::ViewRegainsSource => (
            Severity::Changes,
            "view_regains_source",
            "A view skips these sources now, and would derive their reference topics at their next update.",
        ),
        Consequence::ExpressionRefused => (
            Severity::Refuses,
            "expression_refused",
            "These items would keep working, but storing them again would fail with TooExpensive (321). \
             Simplify their regular expressions, or check a higher level.",
        ),
        Consequence::SpentTopicRemoved => (
            Severity::Changes,
            "mqtt_topic_removed",
            "These topics of MQTT clients have no retained message, and would be removed. \
             Make sure that the devices have MODIFY_TOPIC, so that they can add the topics again.",
        ),
        Consequence::SharedMessageRepeated => (
            Severity::Changes,
            "shared_message_repeated",
            "The filters of these session trees are so slow that a shared subscription may deliver a message below \
             the tree to several members. Simplify the filters.",
        ),
        Consequence::PolicyLosesSubscribers => (
            Severity::Changes,
            "policy_loses_subscribers",
            "The removal policies of these topics count subscribers that may not read them. Without these subscribers, \
             the policies may remove the topics. Give the subscribers READ_TOPIC to keep the topics.",
        ),
        Consequence::MqttSessionChanges => (
            Severity::Changes,
            "mqtt_behaviour",
            "These MQTT sessions would keep their queued messages when the log is purged, and their wills would expire. \
             Read the upgrade notes for feature level 6.",
        ),
    }
}

impl Finding {
    fn to_json(&self) -> Value {
        let severity = match self.severity {
            Severity::Refuses => "refuses",
            Severity::Unknown => "unknown",
            Severity::Changes => "changes",
        };
        json!({
            "severity": severity,
            "kind": self.kind,
            "text": self.text,
            "count": self.affected.count,
            "examples": self.affected.examples,
        })
    }
}
