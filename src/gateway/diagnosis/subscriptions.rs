//! The subscriptions of a session as its client wrote them, and what the rules let them deliver.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::context::GatewayContext;
use crate::delivery::interest::Interest;
use crate::stream_front::StreamFront;
use quorate_domain::limits::COMMAND_WORK_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::security::identity::Identity;
use quorate_domain::security::permission::GlobalPermission::ViewSecurity;
use quorate_domain::security::permission::PathPermission::{ReadTopic, SelectTopic};
use quorate_domain::security::rights::Rights;
use quorate_domain::selector::{Selections, Selector};
use quorate_domain::session::messaging::SubscriptionOptions;
use quorate_domain::session::record::Session;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::trees::SessionTree;

const SUBSCRIPTIONS_LISTED_MAX: usize = quorate_domain::limits::SELECTIONS_MAX;
/// The list ends with the subscription that exceeds this size.
const LIST_BYTES_MAX: usize = 512 * 1024;
/// Topics that one answer examines. The listed subscriptions have equal shares of these, and of the work.
const EXPLAINED_TOPICS_MAX: usize = 50_000;
const MATCHING_WORK_MAX: usize = 4 * COMMAND_WORK_MAX;

/// One session in one state, as far as the operator's rights disclose it.
pub(super) struct Inspection<'a> {
    view: &'a Machine,
    session: &'a Session,
    rights: Arc<Rights>,
    tree: Option<Arc<SessionTree>>,
    viewer: &'a Rights,
    front: Option<&'a dyn StreamFront>,
}

/// An MQTT filter, or a selection of another client.
struct Subscribed<'a> {
    text: &'a str,
    selector: &'a Selector,
    scope: &'a str,
    selects: bool,
    /// Only an MQTT filter has options.
    options: Option<SubscriptionOptions>,
}

impl<'a> Inspection<'a> {
    pub(super) fn new(
        context: &'a GatewayContext,
        view: &'a Machine,
        session: &'a Session,
        viewer: &'a Rights,
    ) -> Self {
        Self {
            view,
            session,
            rights: context.credentials.rights.of(view, session),
            tree: view.configuration().tree_of(session, view.sessions()),
            viewer,
            front: context.stream_front.get().map(|front| &**front),
        }
    }

    /// The first subscriptions, and the number of all.
    pub(super) fn list(&self) -> (Vec<Value>, usize) {
        let all = self.subscriptions();
        let shares = all.len().min(SUBSCRIPTIONS_LISTED_MAX);
        let mut listed = Vec::new();
        let mut bytes = 0;
        for subscribed in all.iter().take(shares) {
            let row = self.describe(subscribed, shares);
            bytes += row.to_string().len();
            listed.push(row);
            if bytes > LIST_BYTES_MAX {
                break;
            }
        }
        (listed, all.len())
    }

    /// Whether the session would receive a message at a path of its session tree.
    pub(super) fn check(&self, path: &TopicPath) -> Value {
        let is_subscribed = self.session.selections().matches(path)
            && self.subscriptions().iter().any(|it| self.matches(it, path));
        let source = match &self.tree {
            Some(tree) => tree.topic_path(path),
            None => Some(path.clone()),
        };
        let source = source.filter(|it| self.is_disclosed(it));
        let sees_rules = self.viewer.may_globally(ViewSecurity);
        json!({
            "is_subscribed": is_subscribed,
            "is_readable": sees_rules.then(|| self.rights.may(ReadTopic, path.as_str())),
            "rule": sees_rules.then(|| self.rule_at(path.as_str())),
            "exists": source.map(|it| self.view.topic_at(&it).is_some()),
        })
    }

    fn subscriptions(&self) -> Vec<Subscribed<'a>> {
        if let Some(messaging) = self.view.sessions().messaging(self.session.id()) {
            let current = messaging.subscriptions().filter(|(_, it)| !it.is_ended);
            let filters = current.map(|(name, it)| Subscribed {
                text: name,
                selector: &it.selector,
                scope: "",
                selects: true,
                options: Some(it.options),
            });
            return filters.collect();
        }
        let selections = self.session.selections().scopes().flat_map(|(scope, entries)| {
            entries.iter().map(move |it| Subscribed {
                text: it.selector.as_str(),
                selector: &it.selector,
                scope,
                selects: it.select,
                options: None,
            })
        });
        selections.collect()
    }

    fn describe(&self, subscribed: &Subscribed<'_>, shares: usize) -> Value {
        let Subscribed { text, selector, scope, selects, options } = *subscribed;
        let options = self.front.zip(options).map(|(front, it)| front.filter_options(it));
        let sees_rules = selects && self.viewer.may_globally(ViewSecurity);
        let prefix = selector.prefix().map_or("", TopicPath::as_str);
        json!({
            "filter": text,
            "scope": scope,
            "selects": selects,
            "qos": options.map(|it| it.qos),
            "no_local": options.map(|it| it.no_local),
            "access": sees_rules.then(|| self.access(selector)),
            "rule": sees_rules.then(|| self.rule_at(prefix)),
            "topics": selects.then(|| self.count_topics(subscribed, shares, sees_rules)),
        })
    }

    /// Judges the branches in which a selector can match, so that the result holds for future topics too.
    fn access(&self, selector: &Selector) -> &'static str {
        let rights = &self.rights;
        if let Some(path) = selector.prefix().filter(|it| Selector::path(it).covers(selector)) {
            return if rights.may(ReadTopic, path.as_str()) { "all" } else { "none" };
        }
        if selector.prefixes().all(|it| rights.may_in_branch(ReadTopic, &it)) {
            "all"
        } else if selector.prefixes().any(|it| rights.may_somewhere_in(ReadTopic, &it)) {
            "some"
        } else {
            "none"
        }
    }

    fn rule_at(&self, path: &str) -> String {
        let store = self.view.configuration().security().store();
        let receiving = self.view.sessions().receiving_profile(self.session);
        let profile = receiving.as_deref().unwrap_or(self.session.profile());
        store.explain_for(Identity::of(profile), ReadTopic, path).1.to_string()
    }

    fn count_topics(&self, subscribed: &Subscribed<'_>, shares: usize, sees_rules: bool) -> Value {
        let mut selections = Selections::default();
        let _was_accepted_before = selections.add("", true, subscribed.selector.clone());
        let interest = Interest::new(Arc::new(selections), Vec::new()).in_tree(self.tree.clone());
        let topics = interest.ranges().into_iter().flat_map(|it| self.view.topics().range(it));
        let mut matching = 0;
        let mut readable = 0;
        let mut work = 0_usize;
        let mut is_cut = false;
        for (visits, topic) in topics.enumerate() {
            let own = &topic.info().path;
            let mut paths = match &self.tree {
                Some(tree) => tree.session_paths(own),
                None => vec![own.clone()],
            };
            let works = paths.iter().map(|it| subscribed.selector.work(it));
            work = works.fold(work, usize::saturating_add);
            is_cut = visits >= EXPLAINED_TOPICS_MAX / shares || work > MATCHING_WORK_MAX / shares;
            if is_cut {
                break;
            }
            paths.retain(|it| self.matches(subscribed, it));
            if !paths.is_empty() && self.is_disclosed(own) {
                matching += 1;
                readable +=
                    usize::from(paths.iter().any(|it| self.rights.may(ReadTopic, it.as_str())));
            }
        }
        json!({ "matching": matching, "readable": sees_rules.then_some(readable), "is_cut": is_cut })
    }

    fn matches(&self, subscribed: &Subscribed<'_>, path: &TopicPath) -> bool {
        match self.front.filter(|_| subscribed.options.is_some()) {
            Some(front) => front.filter_matches(subscribed.text, path),
            None => subscribed.selector.matches(path),
        }
    }

    /// Whether the operator could also find this topic with a fetch.
    fn is_disclosed(&self, path: &TopicPath) -> bool {
        self.viewer.may(SelectTopic, path.as_str()) && self.viewer.may(ReadTopic, path.as_str())
    }
}
