//! The parts of a view's specification.

use super::decimal::{Decimal, Rounding};
use crate::selector::{Matcher, Selector};
use crate::topic::json::{Pointer, Tree};
use crate::topic::path::TopicPath;
use crate::topic::replicated::ReplicatedTopics;
use crate::topic::specification::{Specification, TopicType, is_inherited};

/// A text that is part of a specification, or a number of it: a JSON value that is no container, or an empty one.
pub(super) type Constant = Tree<'static>;

/// What a topic view does. Two are equal when their texts are.
#[derive(Debug, Clone)]
pub struct ViewSpecification {
    pub(super) text: Box<str>,
    pub(super) selector: Selector,
    pub(super) path: Vec<Fragment>,
    pub(super) transformations: Vec<Transformation>,
    pub(super) insertions: Vec<Insertion>,
    pub(super) options: ViewOptions,
    /// Estimated memory of its regular expressions, in bytes.
    pub(super) compiled_bytes: usize,
}

/// A part of the path of a reference topic.
#[derive(Debug, Clone)]
pub(super) enum Fragment {
    /// This text.
    Text(Box<str>),
    /// Segments of the source's path.
    Segments { start: usize, count: Option<usize> },
    /// A text or number of the source's value.
    Scalar(Pointer),
    /// One path for each member or item of a part of the value, named by the value at `key` in it.
    Expand { items: Pointer, key: Option<Pointer> },
}

/// A change of the value.
#[derive(Debug, Clone)]
pub(super) enum Transformation {
    /// The operations of a JSON patch, one after the other.
    Patch(Vec<PatchOperation>),
    /// Operations that all read the value before the first of them.
    Process(Process),
}

/// One operation of a JSON patch (RFC 6902).
#[derive(Debug, Clone)]
pub(super) enum PatchOperation {
    Add(Pointer, Constant),
    Remove(Pointer),
    Replace(Pointer, Constant),
    Move { from: Pointer, to: Pointer },
    Copy { from: Pointer, to: Pointer },
    Test(Pointer, Constant),
}

/// The operations whose condition holds first.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) branches: Vec<(Condition, Vec<Operation>)>,
    /// If none holds; none: there is no reference topic then.
    pub(super) otherwise: Option<Vec<Operation>>,
}

/// A change of a part of the value.
#[derive(Debug, Clone)]
pub(super) enum Operation {
    Set { to: Pointer, from: Origin, format: Option<Format> },
    Remove(Pointer),
    Continue,
}

/// What a part is set to.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    Constant(Constant),
    Part(Pointer),
    Calculation(Calculation),
}

/// How a number is written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Format {
    /// As a text in quotes.
    pub(super) is_text: bool,
    /// Digits after the point; none: as many as the number has.
    pub(super) scale: Option<u32>,
    pub(super) rounding: Rounding,
}

/// An arithmetic expression.
#[derive(Debug, Clone)]
pub(super) enum Calculation {
    Number(Decimal),
    Part(Pointer),
    Binary(Box<Self>, Arithmetic, Box<Self>),
}

/// An arithmetic operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arithmetic {
    Plus,
    Minus,
    Times,
    Over,
}

/// A condition on the value.
#[derive(Debug, Clone)]
pub(super) enum Condition {
    Compare {
        part: Pointer,
        relation: Relation,
        with: Operand,
    },
    /// Also the number of states of the compiled expression, estimated.
    Matches {
        part: Pointer,
        expression: Matcher,
        states: usize,
    },
    Not(Box<Self>),
    Every(Vec<Self>),
    Any(Vec<Self>),
}

/// What a part is compared with.
#[derive(Debug, Clone)]
pub(super) enum Operand {
    Constant(Constant),
    Part(Pointer),
}

/// How two values are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Equal,
    NotEqual,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
}

/// The value of another topic, put into this one.
#[derive(Debug, Clone)]
pub(super) struct Insertion {
    pub(super) path: Vec<Fragment>,
    /// The part of the other value; none: all of it.
    pub(super) key: Option<Pointer>,
    pub(super) at: Pointer,
    /// If there is no such topic or part; none: the value stays as it is.
    pub(super) default: Option<Constant>,
}

/// The options at the end of a specification.
#[derive(Debug, Clone, Default)]
pub(super) struct ViewOptions {
    /// The part of the value that reference topics have.
    pub(super) value: Option<Pointer>,
    /// Properties of the reference topics, instead of those of their sources.
    pub(super) properties: Vec<(String, String)>,
    pub(super) throttle: Option<Throttle>,
    pub(super) delay_ms: Option<u64>,
    /// In place of slashes in texts of values.
    pub(super) separator: Option<Box<str>>,
    /// Reference topics stay when the value does not lead to their paths any more.
    pub(super) preserves: bool,
    pub(super) topic_type: Option<TopicType>,
}

/// How often a source may change its reference topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Throttle {
    pub(super) updates: u32,
    pub(super) period_ms: u64,
}

impl ViewSpecification {
    /// Its text, without white space around it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The topics that it maps.
    #[must_use]
    pub fn selector(&self) -> &Selector {
        &self.selector
    }

    /// The segments with which the paths of all reference topics begin, if there are some.
    #[must_use]
    pub fn literal_start(&self) -> Option<String> {
        let Some(Fragment::Text(text)) = self.path.first() else { return None };
        match self.path.len() {
            1 => Some(text.to_string()),
            _ => text.rsplit_once('/').map(|(start, _)| start.to_owned()),
        }
    }

    /// Whether its sources or its reference topics begin with a path that is not replicated.
    #[must_use]
    pub fn names_local_topics(&self, replicated: &ReplicatedTopics) -> bool {
        let mut starts = self.selector.prefixes().chain(self.literal_start());
        starts.any(|start| TopicPath::parse(&start).is_ok_and(|path| !replicated.contains(&path)))
    }

    /// Estimated memory, in bytes: the same on every node.
    #[must_use]
    pub fn bytes(&self) -> usize {
        // Every few bytes of the text are a part with a few words.
        16 * self.text.len() + self.selector.bytes() + self.compiled_bytes
    }

    /// It maps JSON values only, since it reads parts of them.
    pub(super) fn reads_json(&self) -> bool {
        self.options.value.is_some() || !self.is_by_path()
    }

    /// Which reference topics there are depends on the paths of the sources only, and not on their values.
    pub(super) fn is_by_path(&self) -> bool {
        let reads = |part: &Fragment| matches!(part, Fragment::Scalar(_) | Fragment::Expand { .. });
        !self.path.iter().any(reads)
            && self.transformations.is_empty()
            && self.insertions.is_empty()
    }

    /// Each value of a source goes at once to one reference topic, which is always the same.
    pub(super) fn forwards_all(&self) -> bool {
        self.is_by_path() && self.options.delay_ms.is_none() && self.options.throttle.is_none()
    }

    /// The type of the reference topics of such a source.
    pub(super) fn type_for(&self, source: TopicType) -> TopicType {
        self.options.topic_type.unwrap_or(source)
    }

    /// The specification of the reference topics of such a source.
    pub(super) fn reference(&self, source: &Specification) -> Specification {
        let topic_type = self.type_for(source.topic_type());
        let inherited = source.property_texts().filter(|(key, _)| is_inherited(key));
        let own = self.options.properties.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        // They are legal for every type.
        Specification::new(topic_type, inherited.chain(own))
            .unwrap_or_else(|_| Specification::plain(topic_type))
    }
}

impl PartialEq for ViewSpecification {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for ViewSpecification {}
