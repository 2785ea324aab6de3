//! Values for commands in fixtures and fuzz targets.

use bytes::Bytes;

use crate::constraint::Constraint;
use crate::id::{NodeId, SessionId};
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::specification::{Specification, TopicType};
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

pub(crate) const SESSION: SessionId = SessionId(0x0102_0304_0506_0708);
pub(crate) const NODE: NodeId = NodeId(0x11);

pub(crate) fn path() -> TopicPath {
    TopicPath::parse("a/é").expect("the path is legal")
}

pub(crate) fn specification() -> Specification {
    let properties = [("CONFLATION", "off"), ("OWNER", "$Principal is \"ann\"")];
    Specification::new(TopicType::Json, properties).expect("the properties are legal")
}

pub(crate) fn constraint() -> Constraint {
    Constraint::no_topic()
}

pub(crate) fn options() -> UpdateOptions {
    let headers = Headers::new([("unit", "m")]).unwrap_or_default();
    UpdateOptions { always: true, transient: true, headers }
}

pub(crate) fn value() -> TypedValue {
    TypedValue { value_type: TopicType::Json, bytes: Some(Bytes::from_static(b"{\"x\":1}")) }
}

/// A fuzz input's bytes as choices; zero when they have run out. There are few paths, sessions and
/// values, so that commands affect each other.
pub(crate) struct Choices<'a> {
    input: &'a [u8],
}

const PATHS: [&str; 8] = ["a", "a/b", "a/b/c", "a!", "b", "b/c", "c/d/e/f", "z"];
const SELECTORS: [&str; 10] =
    [">a", "a/b", "?a/.*", "?.*//", "*a.*", "#>a////>b", "?a//", "?(", "", "?b/.*/"];

impl<'a> Choices<'a> {
    pub(crate) fn of(input: &'a [u8]) -> Self {
        Self { input }
    }

    pub(crate) fn have_run_out(&self) -> bool {
        self.input.is_empty()
    }

    pub(crate) fn byte(&mut self) -> u8 {
        match self.input.split_first() {
            Some((first, rest)) => {
                self.input = rest;
                *first
            }
            None => 0,
        }
    }

    pub(crate) fn below(&mut self, bound: u8) -> u8 {
        self.byte() % bound
    }

    pub(crate) fn one_in(&mut self, odds: u8) -> bool {
        self.below(odds) == odds - 1
    }

    pub(crate) fn text(&mut self, among: &[&str]) -> String {
        let at = usize::from(self.byte()) % among.len();
        among.get(at).copied().unwrap_or_default().to_owned()
    }

    pub(crate) fn path(&mut self) -> TopicPath {
        TopicPath::parse(&self.text(&PATHS)).expect("the paths are legal")
    }

    pub(crate) fn selector(&mut self) -> String {
        self.text(&SELECTORS)
    }

    pub(crate) fn session(&mut self) -> SessionId {
        SessionId(u64::from(self.below(5)))
    }

    pub(crate) fn node(&mut self) -> NodeId {
        NodeId(u64::from(self.below(3)) + 1)
    }

    pub(crate) fn secret(&mut self) -> [u8; 32] {
        [self.below(4); 32]
    }

    pub(crate) fn value(&mut self) -> TypedValue {
        let value_type = if self.one_in(4) { self.topic_type() } else { TopicType::String };
        let bytes = (!self.one_in(5)).then(|| Bytes::from(vec![b'0' + self.below(3)]));
        TypedValue { value_type, bytes }
    }

    pub(crate) fn options(&mut self) -> UpdateOptions {
        match self.below(3) {
            0 => UpdateOptions::default(),
            choice => UpdateOptions { transient: choice == 1, ..options() },
        }
    }

    pub(crate) fn specification(&mut self) -> Specification {
        if self.one_in(4) {
            return Specification::plain(self.topic_type());
        }
        let property = match self.below(4) {
            0 => Some(("DONT_RETAIN_VALUE", "true")),
            2 => Some(("TIME_SERIES", "true")),
            1 => Some(("REMOVAL", "when no updates for 1s or this session closes remove '?a//'")),
            _ => None,
        };
        Specification::new(TopicType::String, property).expect("the properties are legal")
    }

    pub(crate) fn constraint(&mut self) -> Constraint {
        match self.below(4) {
            1 => Constraint::no_topic(),
            2 => Constraint::no_value(),
            _ => Constraint::unconstrained(),
        }
    }

    fn topic_type(&mut self) -> TopicType {
        TopicType::from_code(1 + self.below(5)).unwrap_or(TopicType::Json)
    }
}
