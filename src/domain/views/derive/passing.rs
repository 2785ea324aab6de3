//! Passes values that topics do not keep to the reference topics, which publish them too.

use std::sync::Arc;

use super::{BYTES_PER_WORK, Derivation, UPDATES_PER_SEARCH, is_kept};
use crate::topic::headers::Headers;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::record::DigestedValue;
use crate::views::map::{SourceValue, Work};
use crate::views::table::{Claim, Occasion, Outputs, PassedValue, Passing, Turn, View};

impl Derivation<'_, '_> {
    /// Passes values to the views in their order, until there are none or the work is done.
    pub(super) fn pass_values(&mut self) {
        while self.work > 0
            && let Some((turn, Passing { next, value })) = self.views.next_passing()
        {
            if next == 0 {
                let comparisons = self.views.selectors.comparisons(&turn.topic);
                self.compare(comparisons / UPDATES_PER_SEARCH);
            }
            let topic = self.topics.at(&turn.topic).map(|topic| topic.info().id);
            let views = match topic {
                Some(_) => self.selecting(&turn.topic, topic, next, 2),
                // It was removed: nobody gets its value.
                None => Vec::new(),
            };
            let mut views = views.into_iter();
            let (number, next) = (views.next(), views.next());
            let later = next.map(|next| Passing { next, value: Arc::clone(&value) });
            self.views.set_passing(&turn, later);
            self.spend(1);
            if let Some(number) = number {
                self.pass(number, &turn, &value);
                self.run();
            }
        }
    }

    /// Whether a view gets the stored value of a source from the queue, and so must not copy it from the topic yet. A view with a
    /// throttle skips transient values anyway, so its stored values do not wait for them.
    pub(super) fn awaits_stored_value(&self, number: u64, source: &TopicPath) -> bool {
        let forwards_all = |view: &View| view.definition.specification.forwards_all();
        let is_queued = |topic: &TopicInfo| {
            is_kept(topic, false) && self.views.has_queued_update(topic, number)
        };
        self.views.has_queued(source)
            && self.context.rules.views_keep_order_of_values
            && self.topics.at(source).is_some_and(|topic| is_queued(topic.info()))
            && self.views.get(number).is_some_and(forwards_all)
    }

    /// Passes a value to the reference topics that a view makes of its topic. Views that read it for their paths have none.
    fn pass(&mut self, number: u64, turn: &Turn, passed: &PassedValue) {
        let source = &turn.topic;
        let (Some(view), Some(topic)) = (self.views.get(number), self.topics.at(source)) else {
            return;
        };
        // Another topic is there, or the view has copied the stored value from the topic, and this value would come too late.
        let keeps_values = !topic.info().specification.dont_retain_value();
        let is_late = match passed.is_transient {
            true => topic.version() > passed.at && !self.awaits_stored_value(number, source),
            false => {
                self.context.rules.views_keep_order_of_values
                    && view.definition.specification.options.throttle.is_some()
            }
        };
        let is_overtaken = topic.info().added > passed.at || keeps_values && is_late;
        let (definition, topic_type) = (Arc::clone(&view.definition), topic.topic_type());
        let specification = &definition.specification;
        // A delay is for values that are kept.
        let has_delay = specification.options.delay_ms.is_some();
        if is_overtaken || has_delay || !specification.is_by_path() {
            return;
        }
        if !view.is_complete() {
            // What it makes of this source may be missing or out of date, and the value does not come again.
            self.evaluate(number, source, None, Occasion::NEW);
        }
        let outputs = self.views.get(number).and_then(|view| view.sources.get(source));
        let Some(Outputs { depth, paths, .. }) = outputs.cloned() else { return };
        let value = match &passed.value {
            Some(bytes) => SourceValue::Bytes(bytes),
            None => SourceValue::Null,
        };
        let work = Work::within(self.context.work());
        let value = specification.plain_value(topic_type, value, &work);
        let Ok(value) = value else { return };
        let claim = Claim { depth, view: number, source: source.clone() };
        self.spend(work.done() / BYTES_PER_WORK);
        if !self.admit(number, source, false) {
            return;
        }
        for path in paths.iter() {
            if self.views.holder(path) != Some(&claim) {
                continue;
            }
            let topic = self.topics.at(path).filter(|topic| topic.info().is_reference());
            let Some(info) = topic.map(|topic| Arc::clone(topic.info())) else { continue };
            if !is_kept(&info, passed.is_transient) {
                if !passed.is_transient {
                    let (digested, index) = (DigestedValue::of(None), self.context.index);
                    let headers = Headers::none();
                    self.topics.publish(info.id, None, &digested, &headers, index, false);
                }
                let (headers, turn) = (passed.headers.clone(), Some(turn.number));
                self.announce(info, value.clone(), headers, turn, passed.is_transient);
            } else if self.has_room_for(number, path, value.as_ref()) {
                // The source has stored the value, or the view keeps what its source does not.
                self.set(&info, value.clone(), &passed.headers);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::fixture::{Fixture, ONE, json, path, plain, set, string, update, with};
    use crate::command::archive::StoredCommand;
    use crate::command::entry::{Payload, Proposal};
    use crate::command::{
        AddTopic, AnyUpdate, ApplyRemote, Command, DeriveTopics, PutRemote, RemoteChange,
        RemoveTopics, SetByPath, SetTopic, UpdateWith,
    };
    use crate::constraint::Constraint;
    use crate::effect::Effect;
    use crate::id::{Index, Origin};
    use crate::machine::Machine;
    use crate::outcome::Outcome;
    use crate::topic::specification::{Specification, TopicType};
    use crate::topic::update_options::UpdateOptions;
    use crate::views::tests::{ADMIN, finish, fixture, put};

    /// Of topics that keep no value.
    fn unkept(topic_type: TopicType) -> Specification {
        with(topic_type, &[("DONT_RETAIN_VALUE", "true")])
    }

    /// The value that a topic keeps.
    fn kept(fixture: &Fixture, at: &str) -> Option<String> {
        fixture.text(fixture.machine.topic_at(&path(at)).unwrap().info().id)
    }

    fn values_at(effects: Vec<Effect>, at: &str) -> impl Iterator<Item = String> {
        effects.into_iter().filter_map(move |effect| match effect {
            Effect::Value { topic, value, .. } if topic.path.as_str() == at => {
                Some(String::from_utf8(value?.to_vec()).unwrap())
            }
            _ => None,
        })
    }

    /// Does what the leader does; gives what is published at a path meanwhile.
    fn follow(fixture: &mut Fixture, at: &str) -> Vec<String> {
        let mut published = Vec::new();
        while fixture.machine.views().has_work() {
            let derive = Command::DeriveTopics(DeriveTopics { work: 2_000 });
            published.extend(values_at(fixture.cluster(derive).1, at));
        }
        published
    }

    #[test]
    fn values_that_are_not_kept_pass() {
        let mut fixture = fixture();
        let source = fixture.add("a", unkept(TopicType::String));
        put(&mut fixture, "v", "map a to b type int64");
        put(&mut fixture, "w", "map b to c with properties DONT_RETAIN_VALUE:false");
        for _ in 0..2 {
            let (_, effects) = fixture.send(ONE, update(source, "7"));
            assert!(effects.len() >= 2 && effects.len() <= 3, "{effects:?}");
        }
        assert_eq!(fixture.machine.topic_at(&path("b")).unwrap().value(), None);
        let value = fixture.machine.topic_at(&path("c")).unwrap().value().unwrap();
        assert_eq!(value[..], 7_i64.to_le_bytes());
        let source = fixture.add("k", plain(TopicType::String));
        put(&mut fixture, "x", "map k to l");
        let update = AnyUpdate::ByPath(SetByPath { path: path("k"), value: string("passing") });
        let options = UpdateOptions { transient: true, ..UpdateOptions::default() };
        let (_, effects) = fixture.send(ONE, Command::UpdateWith(UpdateWith { update, options }));
        assert!(
            matches!(effects[..], [Effect::Value { .. }, Effect::Value { transient: true, .. }]),
            "{effects:?}"
        );
        assert_eq!(fixture.text(source), None);
    }

    /// Also if the node loads a snapshot meanwhile.
    #[test]
    fn values_that_are_not_kept_follow_in_their_order() {
        let mut fixture = fixture();
        let source = fixture.add("a", unkept(TopicType::String));
        put(&mut fixture, "v", "map a to b");
        put(&mut fixture, "w", "map b to c with properties DONT_RETAIN_VALUE:false");
        fixture.send_all(ONE, (1..=600).map(|number| update(source, &number.to_string())));
        let done: usize = kept(&fixture, "c").unwrap().parse().unwrap();
        assert!((100..500).contains(&done), "an entry does a bounded amount of work: {done}");
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert!(restored.to_records().eq(fixture.machine.to_records()));
        let mut restored = Fixture { machine: restored.with_low_limits(), ..fixture.clone() };
        let rest: Vec<String> = (done + 1..=600).map(|number| number.to_string()).collect();
        assert_eq!(follow(&mut fixture, "c"), rest);
        assert_eq!(follow(&mut restored, "c"), rest);
        assert_eq!(restored.machine.hash(), fixture.machine.hash());
    }

    #[test]
    fn transient_values_have_their_turn_too_if_their_topic_keeps_none() {
        let mut fixture = fixture();
        fixture.add("a", unkept(TopicType::String));
        put(&mut fixture, "v", "map a to b");
        let update = |number: usize| {
            let value = string(&number.to_string());
            let update = AnyUpdate::ByPath(SetByPath { path: path("a"), value });
            let transient = number % 2 == 1;
            let options = UpdateOptions { transient, ..UpdateOptions::default() };
            Command::UpdateWith(UpdateWith { update, options })
        };
        fixture.send_all(ONE, (1..=900).map(update));
        let rest = follow(&mut fixture, "b");
        assert!(rest.len() > 100, "{rest:?}");
        let all: Vec<String> = (1..=900).map(|number| number.to_string()).collect();
        assert!(all.ends_with(&rest), "{rest:?}");
    }

    #[test]
    fn a_copy_of_a_value_that_its_source_does_not_keep_stays_with_its_source() {
        let mut fixture = fixture();
        for at in ["d/json", "d/text"] {
            fixture.add(at, plain(TopicType::String));
        }
        let copies = "map ?a// to c/<path(1)> with properties DONT_RETAIN_VALUE:false";
        put(&mut fixture, "v", copies);
        put(&mut fixture, "w", "map ?a// to d/<path(1)>");
        fixture.add("a/json", unkept(TopicType::Json));
        fixture.add("a/text", unkept(TopicType::String));
        fixture.send(ADMIN, set("a/json", json("7")));
        fixture.send(ADMIN, set("a/text", string("7")));
        let both = |fixture: &Fixture| {
            ["c/json", "c/text"].map(|at| kept(fixture, at).unwrap_or_default())
        };
        // The views are applied to the sources again.
        let remove = |selector: &str| {
            Command::RemoveTopics(RemoveTopics { selector: selector.to_owned(), from: None })
        };
        fixture.send(ADMIN, remove("?d//"));
        finish(&mut fixture, 2_000);
        assert_eq!(both(&fixture), ["7", "7"]);
        put(&mut fixture, "v", &format!("{copies} separator '-'"));
        finish(&mut fixture, 2_000);
        assert_eq!(both(&fixture), ["", "7"], "it may have been another part of the JSON value");
        // There is no work left to remove the copy before there is another source.
        let add = AddTopic { path: path("a/text"), specification: unkept(TopicType::String) };
        let updates = std::iter::repeat_with(|| set("a/text", string("8"))).take(600);
        let commands = updates.chain([remove(">a/text"), Command::AddTopic(add)]);
        fixture.send_all(ADMIN, commands);
        assert_eq!(both(&fixture), ["", "8"]);
        finish(&mut fixture, 2_000);
        assert_eq!(both(&fixture), ["", ""]);
    }

    #[test]
    fn a_large_value_reaches_all_views() {
        let mut fixture = fixture();
        fixture.add("a", unkept(TopicType::Json));
        let copies = ["b", "c", "d"];
        for to in copies {
            let view =
                format!("map a to {to} as <value(/x)> with properties DONT_RETAIN_VALUE:false");
            put(&mut fixture, to, &view);
        }
        for number in ["1", "2"] {
            let text = format!("{{\"x\":{number},\"y\":\"{}\"}}", "y".repeat(40 * 1_024));
            fixture.send(ADMIN, set("a", json(&text)));
            finish(&mut fixture, 2_000);
            for at in copies {
                assert_eq!(kept(&fixture, at).as_deref(), Some(number), "{at}");
            }
        }
    }

    #[test]
    fn a_new_topic_has_its_reference_topics_before_its_first_value_is_passed() {
        let add = |number: usize| {
            Command::SetTopic(SetTopic {
                path: path(&format!("a/{number}")),
                specification: Some(unkept(TopicType::String)),
                constraint: Constraint::unconstrained(),
                value: string(&number.to_string()),
            })
        };
        // Of the second many, more wait than the backlog has room for: the view is applied to all topics again.
        for many in [600, 1_350] {
            let mut fixture = fixture();
            let view = "map ?a// to b/<path(1)> with properties DONT_RETAIN_VALUE:false";
            put(&mut fixture, "v", view);
            fixture.send_all(ADMIN, (0..many).map(add));
            assert_eq!(fixture.machine.views().named("v").unwrap().is_complete(), many == 600);
            finish(&mut fixture, 2_000);
            for number in 0..many {
                assert_eq!(kept(&fixture, &format!("b/{number}")), Some(number.to_string()));
            }
        }
    }

    #[test]
    fn values_are_passed_while_a_view_is_applied_to_its_sources() {
        let mut fixture = fixture();
        for number in 0..100 {
            fixture.add(&format!("a/{number:02}"), unkept(TopicType::String));
        }
        let view = "map ?a// to b/<path(1)> with properties DONT_RETAIN_VALUE:false";
        for view in [view, &format!("{view} separator '-'")] {
            put(&mut fixture, "v", view);
            fixture.send(ADMIN, set("a/99", string(view)));
            assert!(!fixture.machine.views().named("v").unwrap().is_complete());
            finish(&mut fixture, 2_000);
            assert_eq!(kept(&fixture, "b/99").as_deref(), Some(view));
        }
    }

    #[test]
    fn a_value_among_many_of_one_command_is_passed_on() {
        let mut fixture = fixture();
        let mut definition = PutRemote::sample().definition;
        definition.branch = path("r");
        let name = definition.name.clone();
        let put_remote = Command::PutRemote(PutRemote { definition });
        assert_eq!(fixture.send(ONE, put_remote).0, Outcome::Done);
        let remote = Index::new(fixture.entry, 0);
        let view = "map ?r// to c/<path(1)> with properties DONT_RETAIN_VALUE:false";
        put(&mut fixture, "v", view);
        let at = |number: usize| path(&format!("r/{number}"));
        let add = |number: usize| {
            let topic_type = TopicType::String;
            let specification = if number == 29 { unkept(topic_type) } else { plain(topic_type) };
            RemoteChange::Add { path: at(number), specification, is_empty: true }
        };
        let set = |number: usize| {
            let (value, options) = (string("x"), UpdateOptions::default());
            RemoteChange::Set { path: at(number), value, options }
        };
        let changes: [Vec<RemoteChange>; 2] =
            [(10..30).map(add).collect(), (10..30).map(set).collect()];
        for (step, changes) in (0..).zip(changes) {
            let (name, put) = (name.clone(), remote);
            let apply = ApplyRemote { name, put, step, position: None, changes };
            assert_eq!(fixture.cluster(Command::ApplyRemote(apply)).0, Outcome::Done);
            finish(&mut fixture, 2_000);
        }
        assert_eq!(kept(&fixture, "c/29").as_deref(), Some("x"));
    }

    #[test]
    fn values_for_many_views_share_the_work_of_their_entry() {
        let mut fixture = fixture();
        let source = fixture.add("a", unkept(TopicType::String));
        for number in 0..40 {
            let view = format!("map a to b/{number} with properties DONT_RETAIN_VALUE:false");
            put(&mut fixture, &number.to_string(), &view);
        }
        fixture.send_all(ONE, (1..=100).map(|number| update(source, &number.to_string())));
        let done: usize = kept(&fixture, "b/0").unwrap().parse().unwrap();
        assert!(done < 50, "{done}");
        finish(&mut fixture, 2_000);
        for number in 0..40 {
            assert_eq!(kept(&fixture, &format!("b/{number}")).as_deref(), Some("100"));
        }
    }

    /// Sends commands in one entry, and lets the views catch up. Returns the outcomes, and the values published at a path.
    fn burst(
        fixture: &mut Fixture,
        commands: impl IntoIterator<Item = Command>,
        at: &str,
    ) -> (Vec<Outcome>, Vec<String>) {
        let first = fixture.origin(ADMIN);
        let proposal = |(request, command): (u64, Command)| Proposal {
            origin: Origin { request, ..first },
            command: command.encode(),
        };
        let proposals = (first.request..).zip(commands).map(proposal).collect();
        fixture.entry += 1;
        let payload = Payload { log_time_ms: fixture.log_time_ms, wall_time_ms: 0, proposals };
        let applied = fixture.machine.apply(fixture.entry, &payload);
        let outcomes = applied.outcomes.into_iter().map(|it| it.outcome).collect();
        let effects = applied.events.into_iter().map(|it| it.effect).collect();
        let mut published: Vec<String> = values_at(effects, at).collect();
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        let mut restored = Fixture { machine: restored.with_low_limits(), ..fixture.clone() };
        let later = follow(fixture, at);
        assert_eq!(follow(&mut restored, at), later);
        assert_eq!(restored.machine.hash(), fixture.machine.hash());
        published.extend(later);
        (outcomes, published)
    }

    #[test]
    fn a_topic_that_fills_the_queue_is_refused_and_loses_nothing() {
        let mut fixture = fixture();
        for at in ["a/busy", "a/quiet"] {
            fixture.add(at, unkept(TopicType::Json));
        }
        put(&mut fixture, "v", "map ?a// to b/<path(1)> as <value(/x)>");
        let update = |at: &str, number: usize| {
            set(at, json(&format!("{{\"x\":{number},\"y\":\"{}\"}}", "y".repeat(10 * 1_024))))
        };
        let flood = (0..400).map(|number| update("a/busy", number));
        let (outcomes, copies) = burst(&mut fixture, flood.chain([update("a/quiet", 0)]), "b/busy");
        let accepted = (0..400).filter(|number| !outcomes[*number].is_rejected());
        assert_eq!(copies, accepted.map(|number| number.to_string()).collect::<Vec<_>>());
        assert!(matches!(outcomes[399], Outcome::Rejected(reason) if reason.code() == 502));
        assert!(!outcomes[400].is_rejected(), "another topic has room");
        assert_eq!(burst(&mut fixture, [update("a/busy", 399)], "b/busy").1, ["399"]);
    }

    #[test]
    fn messages_keep_their_place_among_stored_values() {
        let update = |number: usize| {
            let value = string(&number.to_string());
            let update = AnyUpdate::ByPath(SetByPath { path: path("a"), value });
            let transient = !number.is_multiple_of(3);
            let options = UpdateOptions { transient, always: true, ..UpdateOptions::default() };
            Command::UpdateWith(UpdateWith { update, options })
        };
        // The work of the entry ends at another value for each start, and before the source is added for the last one.
        for (start, others) in [(0, 0), (1, 0), (2, 0), (1, 600)] {
            for at in ["b", "c", "d"] {
                let mut fixture = fixture();
                fixture.add("other", plain(TopicType::String));
                put(&mut fixture, "u", "map other to copy");
                put(&mut fixture, "v", "map a to b");
                put(&mut fixture, "w", "map b to c");
                put(&mut fixture, "x", "map a to d with properties DONT_RETAIN_VALUE:true");
                let add = AddTopic { path: path("a"), specification: plain(TopicType::String) };
                let commands = (0..others)
                    .map(|number| set("other", string(&number.to_string())))
                    .chain([Command::AddTopic(add)])
                    .chain((start..=400).map(update));
                let (outcomes, copies) = burst(&mut fixture, commands, at);
                assert!(!outcomes.iter().any(Outcome::is_rejected));
                let copies: Vec<usize> = copies.iter().map(|it| it.parse().unwrap()).collect();
                assert!(copies.is_sorted_by(|a, b| a < b), "{at}: {copies:?}");
                let lost = (start..=400).find(|it| it % 3 != 0 && !copies.contains(it));
                assert_eq!(lost, None, "{at}");
                assert_eq!(kept(&fixture, "c").as_deref(), Some("399"));
            }
        }
    }
}
