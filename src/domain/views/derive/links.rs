//! Passes a new value of a source to a reference topic that is known already.

use std::sync::Arc;

use super::{Derivation, comparison_work};
use crate::id::TopicId;
use crate::views::map::Work;
use crate::views::table::{Link, comparisons};

impl Derivation<'_, '_> {
    /// Does what [`Self::evaluate`] does for a new value, with the same work, but searches for no path. None: the link does not
    /// suffice, and nothing was changed or counted.
    pub(super) fn follow_link(&mut self, source: TopicId, link: Link) -> Option<()> {
        let reference = self.topics.get(link.reference?)?.info();
        let source = self.topics.get(source)?;
        let specification = &self.views.get(link.view)?.definition.specification;
        let (selector, path) = (specification.selector(), &source.info().path);
        if self.views.has_queued(path) {
            return None;
        }
        let compared = comparison_work(selector, path, self.context.work())?;
        let work = Work::within(self.context.work());
        let value = specification.value_by_path(source.info(), source.value()?, &work)?;
        let (reference, headers) = (Arc::clone(reference), source.headers().clone());
        let selector_comparisons = comparisons(selector);
        self.compare(selector_comparisons);
        self.spend_on_reading(&work, compared);
        if self.has_room_for(link.view, &reference.path, Some(&value)) {
            self.set(&reference, Some(value), &headers);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::fixture::{Fixture, json, path, plain, set};
    use crate::command::{AddTopic, ChangeSecurity, Command, PutView, RemoveTopics, RemoveView};
    use crate::machine::Machine;
    use crate::topic::specification::TopicType;
    use crate::views::tests::{ADMIN, finish, fixture};

    fn view(name: &str, specification: &str) -> Command {
        let (name, specification) = (name.to_owned(), specification.to_owned());
        Command::PutView(PutView { name, specification })
    }

    fn add(at: &str) -> Command {
        Command::AddTopic(AddTopic { path: path(at), specification: plain(TopicType::Json) })
    }

    fn remove(selector: &str) -> Command {
        Command::RemoveTopics(RemoveTopics { selector: selector.to_owned(), from: None })
    }

    /// Updates a topic, and compares the result with that of a machine that was restored and has no links.
    fn update(fixture: &mut Fixture, at: &str, value: &str) {
        let machine = Machine::from_records(fixture.machine.to_records()).unwrap();
        let mut restored = Fixture { machine: machine.with_low_limits(), ..fixture.clone() };
        let result = |one: &mut Fixture| {
            let answer = one.send(ADMIN, set(at, json(value)));
            let work_left = one.machine.views().work_left(one.entry);
            (answer, work_left, finish(one, 2_000), one.machine.hash())
        };
        assert_eq!(result(fixture), result(&mut restored), "{at}");
    }

    fn is_linked(fixture: &Fixture, at: &str) -> bool {
        let source = fixture.machine.topic_at(&path(at)).unwrap().info().id;
        fixture.machine.views().links_of(source).is_some()
    }

    /// Values that convert and that do not, one that changes no part, and one that counts as more work.
    fn update_often(fixture: &mut Fixture) {
        let large = format!(r#"{{"n":4,"text":"{}"}}"#, "x".repeat(3_000));
        for value in [r#"{"n":1}"#, r#"{"n":2}"#, r#"{"n":2,"m":1}"#, r#"{"n":[]}"#, "7", &large] {
            update(fixture, "a/x", value);
        }
    }

    #[test]
    fn an_update_through_links_has_the_same_effects_work_and_hash() {
        let mut fixture = fixture();
        fixture.send(ADMIN, add("a/x"));
        for change in [
            view("whole", "map ?a// to b/<path(1)>"),
            view("part", "map ?a// to c/<path(1)> as <value(/n)>"),
            view("number", "map ?a// to d/<path(1)> as <value(/n)> type int64"),
            view("chain", "map ?b// to e/<path(1)> as <value(/n)>"),
            view("scalar", "map ?a// to f/<scalar(/n)>"),
            view("shared", "map ?a// to g"),
            // The new source comes first, and takes the path `g`.
            add("a/a"),
            remove(">a/a"),
            add("c/x"),
            remove(">c/x"),
            view("part", "map ?a// to c/<path(1)> as <value(/m)>"),
            view("whole", "map ?a// to b/<path(1)> throttle to 1 update every 1 hour"),
            Command::RemoveView(RemoveView { name: "part".to_owned() }),
        ] {
            assert!(!fixture.send(ADMIN, change).0.is_rejected());
            finish(&mut fixture, 2_000);
            update_often(&mut fixture);
            assert!(is_linked(&fixture, "a/x"));
        }
    }

    #[test]
    fn links_end_when_the_rights_of_a_view_change() {
        let mut fixture = fixture();
        fixture.send_all(ADMIN, [add("a/x"), view("v", "map ?a// to b/<path(1)>")]);
        update_often(&mut fixture);
        assert!(is_linked(&fixture, "a/x"));
        fixture.cluster(Command::ChangeSecurity(ChangeSecurity {
            id: 0,
            expected: 0,
            replaces: false,
            principal: "admin".to_owned(),
            address: String::new(),
            script: "isolate path \"b\"".to_owned(),
            asked_by: None,
        }));
        assert!(!is_linked(&fixture, "a/x"));
        update(&mut fixture, "a/x", "1");
        assert_eq!(fixture.paths(), ["a/x"]);
    }

    #[test]
    fn links_are_bounded() {
        let mut fixture = fixture();
        fixture.send(ADMIN, view("v", "map ?a// to b/<path(1)>"));
        let paths: Vec<String> = (0..40).map(|number| format!("a/{number}")).collect();
        fixture.send_all(ADMIN, paths.iter().map(|at| add(at)));
        fixture.send_all(ADMIN, paths.iter().map(|at| set(at, json("1"))));
        let linked = paths.iter().filter(|at| is_linked(&fixture, at)).count();
        assert!((1..20).contains(&linked), "{linked}");
    }
}
