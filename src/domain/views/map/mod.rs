//! From a source topic to its reference topics: a pure function of the source's path and value.

mod change;
mod convert;
mod json_patch;
mod paths;

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;

use bytes::Bytes;

use self::change::changed;
use self::convert::convert;
pub use self::json_patch::{JsonPatch, PatchFailure};
use self::paths::{Branch, branches};
use super::specification::ViewSpecification;
use crate::limits;
use crate::topic::info::TopicInfo;
use crate::topic::json;
use crate::topic::path::TopicPath;
use crate::topic::specification::TopicType;
use crate::topic::value::own;

/// The value of a source topic.
#[derive(Debug, Clone, Copy)]
pub(super) enum SourceValue<'a> {
    /// The topic has none yet, or keeps none.
    Unknown,
    /// The null value of texts and numbers.
    Null,
    Bytes(&'a Bytes),
}

/// A source topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) path: &'a TopicPath,
    pub(super) topic_type: TopicType,
    pub(super) value: SourceValue<'a>,
}

/// The JSON text of another topic's value; none if there is no such topic, or it may not be read.
pub(super) type Look<'a> = &'a dyn Fn(&TopicPath) -> Option<String>;

/// A reference topic and its value; none is the null value, or none yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mapped {
    pub(super) path: TopicPath,
    pub(super) value: Option<Bytes>,
}

/// What a view has done for one source: about the bytes that it has read and copied.
#[derive(Debug, Default)]
pub(super) struct Work {
    done: Cell<usize>,
    /// The part of `done` that only shortens the command, and does not count towards the limit for one source.
    exempt: Cell<usize>,
    patches: PatchCharge,
}

/// How the operations of a patch count beyond the bytes of their values.
#[derive(Debug, Clone, Copy, Default)]
enum PatchCharge {
    /// Before feature level 7.
    Free,
    /// At feature level 7.
    Limited,
    #[default]
    Paced,
}

/// Work for each value that a patch copies. A value of three bytes, such as `[],`, needs memory like any other.
const COPIED_VALUE_WORK: usize = 96;
/// Work for each place at which a patch inserts or removes a value.
const PLACE_WORK: usize = 160;
/// Further work for each member that is searched for that, and for each item that is shifted.
const PASSED_WORK: usize = 4;

impl Work {
    /// None yet, counted as a command with this limit counts it.
    pub(super) fn within(command: crate::work::Work) -> Self {
        let patches = match (command.is_limited(), command.refuses()) {
            (false, _) => PatchCharge::Free,
            (true, true) => PatchCharge::Limited,
            (true, false) => PatchCharge::Paced,
        };
        Self { patches, ..Self::default() }
    }

    /// Adds the work of inserting or removing a value at a place of `value`.
    fn add_place(&self, value: &json::Tree<'_>, place: &json::Pointer) -> Result<(), Missing> {
        self.add_for_patch(|| PLACE_WORK + value.passed(place) * PASSED_WORK)
    }

    /// Adds the work of copying a value, beyond its bytes.
    fn add_copy(&self, value: &json::Tree<'_>) -> Result<(), Missing> {
        self.add_for_patch(|| value.values() * COPIED_VALUE_WORK)
    }

    fn add_for_patch(&self, work: impl FnOnce() -> usize) -> Result<(), Missing> {
        match self.patches {
            PatchCharge::Free => Ok(()),
            PatchCharge::Limited => self.add(work()),
            PatchCharge::Paced => {
                let work = work();
                self.exempt.set(self.exempt.get().saturating_add(work));
                self.done.set(self.done.get().saturating_add(work));
                Ok(())
            }
        }
    }

    /// So much.
    pub(super) fn done(&self) -> usize {
        self.done.get()
    }

    /// Adds to it; an error if it is too much now.
    fn add(&self, bytes: usize) -> Result<(), Missing> {
        self.done.set(self.done.get().saturating_add(bytes));
        self.check()
    }

    fn check(&self) -> Result<(), Missing> {
        match self.done.get().saturating_sub(self.exempt.get()) <= limits::VIEW_SOURCE_WORK_MAX {
            true => Ok(()),
            false => Err(Missing::TooMuchWork),
        }
    }
}

/// Why a source has no reference topic.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Missing {
    /// The selector does not match.
    #[error("the view does not select it")]
    NotSelected,
    /// More than [`limits::VIEW_COMPARISON_WORK_MAX`], at feature level 7.
    #[error(
        "it takes too much work to compare its path with the view's selector; simplify the selector, or raise the feature level to 8"
    )]
    SlowSelector,
    /// There is no topic.
    #[error("there is no such topic")]
    NoTopic,
    /// The roles of the view's creator do not allow it.
    #[error("the roles with which the view was put may not read it")]
    Unreadable,
    /// The same for the reference topic.
    #[error("the roles with which the view was put may not add topics at {0}")]
    Forbidden(TopicPath),
    /// More views than [`limits::VIEW_CHAIN_MAX`] one after the other.
    #[error(
        "it was made by {} views one after the other, which is the limit",
        limits::VIEW_CHAIN_MAX
    )]
    TooFar,
    /// The view reads parts of JSON values.
    #[error("the view reads parts of JSON values, and it has another type")]
    NotJson,
    /// The view reads the value.
    #[error("it keeps no value, and the view reads it")]
    NoValue,
    /// The path is too short.
    #[error("its path has no part {0}, counted from 0")]
    NoSegment(usize),
    /// There is no text or number at a place of the value.
    #[error("its value has no text or number at {0:?}")]
    NoScalar(String),
    /// There is nothing to expand.
    #[error("its value has nothing to expand at {0:?}")]
    NothingToExpand(String),
    /// The path would not be legal.
    #[error("{0:?} is not a topic path")]
    IllegalPath(String),
    /// Longer than [`limits::PATH_BYTES_MAX`].
    #[error("the path would have more than {} bytes", limits::PATH_BYTES_MAX)]
    LongPath,
    /// One value is over [`limits::VALUE_BYTES_MAX`], or all together are over [`limits::VIEW_SOURCE_BYTES_MAX`].
    #[error(
        "a value would have more than {} bytes, or all that the view makes of it more than {}",
        limits::VALUE_BYTES_MAX,
        limits::VIEW_SOURCE_BYTES_MAX
    )]
    TooLarge,
    /// More than [`limits::VIEW_SOURCE_WORK_MAX`].
    #[error("the view would have to read and copy too much for it")]
    TooMuchWork,
    /// No condition holds.
    #[error("none of the conditions holds for its value")]
    NoBranch,
    /// An operation cannot be carried out.
    #[error("its value cannot be changed as the view says: {0}")]
    Failed(String),
    /// The value has no form of the type.
    #[error("its value has no form of the type {0}")]
    NotConvertible(TopicType),
}

impl Missing {
    /// Whether the reason is the value of the source, and not another topic or the rights of the view.
    pub(super) fn is_of_value(&self) -> bool {
        !matches!(
            self,
            Self::NotSelected
                | Self::SlowSelector
                | Self::NoTopic
                | Self::Unreadable
                | Self::Forbidden(_)
                | Self::TooFar
                | Self::NotJson
        )
    }
}

impl ViewSpecification {
    /// The reference topics of a source, each path once. If there is none, the reason.
    pub(super) fn map(
        &self,
        source: Source<'_>,
        look: Look<'_>,
        work: &Work,
    ) -> Result<Vec<Mapped>, Missing> {
        let Source { path, topic_type, value } = source;
        if !self.reads_json() {
            let path = paths::by_path(&self.path, path)?;
            let value = self.plain_value(topic_type, value, work)?;
            return Ok(vec![Mapped { path, value }]);
        }
        if topic_type != TopicType::Json {
            return Err(Missing::NotJson);
        }
        let SourceValue::Bytes(bytes) = value else {
            let path = paths::by_path(&self.path, path)?;
            return if self.is_by_path() {
                Ok(vec![Mapped { path, value: None }])
            } else {
                Err(Missing::NoValue)
            };
        };
        let text = std::str::from_utf8(bytes).map_err(|_| Missing::NoValue)?;
        work.add(text.len())?;
        let (branches, mut missing) = branches(&self.path, &self.options, path, text, work);
        work.check()?;
        let mut made_bytes = 0;
        let (mut found, mut seen) = (Vec::with_capacity(branches.len()), BTreeSet::new());
        let is_alone = branches.len() == 1;
        for Branch { path: place, value } in branches {
            let mapped = TopicPath::parse(&place).map_err(|_| Missing::IllegalPath(place));
            let mapped = mapped.and_then(|place| {
                let value = self.json_value(path, bytes, value, look, work)?;
                Ok(Mapped { path: place, value })
            });
            match mapped {
                // Of two with the same path the first one counts.
                Ok(mapped) if is_alone || seen.insert(mapped.path.clone()) => {
                    made_bytes += mapped.value.as_ref().map_or(0, Bytes::len);
                    found.push(mapped);
                }
                Ok(_) => {}
                Err(reason) => missing = Some(reason),
            }
            work.check()?;
            if made_bytes > limits::VIEW_SOURCE_BYTES_MAX {
                return Err(Missing::TooLarge);
            }
        }
        match missing {
            Some(missing) if found.is_empty() => Err(missing),
            _ => Ok(found),
        }
    }

    /// The value that [`Self::map`] gives the one reference topic of a view whose paths do not depend on values, with the same
    /// work. None: `map` finds out why there is no value.
    pub(super) fn value_by_path(
        &self,
        source: &TopicInfo,
        bytes: &Bytes,
        work: &Work,
    ) -> Option<Bytes> {
        if !self.reads_json() {
            let topic_type = source.specification.topic_type();
            return self.plain_value(topic_type, SourceValue::Bytes(bytes), work).ok()?;
        }
        let text = std::str::from_utf8(bytes).ok()?;
        work.add(text.len()).ok()?;
        self.json_value(&source.path, bytes, text, &|_| None, work).ok()?
    }

    /// The value of the reference topics of a view that does not change the paths by values.
    pub(super) fn plain_value(
        &self,
        topic_type: TopicType,
        value: SourceValue<'_>,
        work: &Work,
    ) -> Result<Option<Bytes>, Missing> {
        let SourceValue::Bytes(bytes) = value else {
            return convert(topic_type, self.type_for(topic_type), value);
        };
        if self.options.value.is_some() || self.type_for(topic_type) != topic_type {
            work.add(bytes.len())?;
        }
        let Some(pointer) = &self.options.value else {
            return convert(topic_type, self.type_for(topic_type), value);
        };
        if topic_type != TopicType::Json {
            return Err(Missing::NotJson);
        }
        let text = std::str::from_utf8(bytes).map_err(|_| Missing::NoValue)?;
        let part = own(pointer.find(text).unwrap_or("null").as_bytes());
        convert(topic_type, self.type_for(topic_type), SourceValue::Bytes(&part))
    }

    /// The value for one path: `text` is the source's value or a part of it.
    fn json_value(
        &self,
        path: &TopicPath,
        whole: &Bytes,
        text: &str,
        look: Look<'_>,
        work: &Work,
    ) -> Result<Option<Bytes>, Missing> {
        let text = changed(self, path, text, look, work)?;
        let part = match &self.options.value {
            Some(pointer) => pointer.find(&text).unwrap_or("null"),
            None => &*text,
        };
        // The same bytes are shared.
        let is_whole = matches!(text, Cow::Borrowed(_)) && part.len() == whole.len();
        let bytes = if is_whole { whole.clone() } else { own(part.as_bytes()) };
        if bytes.len() > limits::VALUE_BYTES_MAX {
            return Err(Missing::TooLarge);
        }
        if !is_whole && json::check(&bytes).is_err() {
            return Err(Missing::Failed("the result is nested too deeply".to_owned()));
        }
        convert(TopicType::Json, self.type_for(TopicType::Json), SourceValue::Bytes(&bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many reference topics a view makes of a JSON value, while all other topics have the value `other`.
    fn count(view: &str, value: &str, other: &str) -> Result<usize, Missing> {
        let view = ViewSpecification::parse(view).unwrap();
        let path = TopicPath::parse("a").unwrap();
        let value = Bytes::copy_from_slice(value.as_bytes());
        let value = SourceValue::Bytes(&value);
        let look = |_: &TopicPath| Some(other.to_owned());
        let source = Source { path: &path, topic_type: TopicType::Json, value };
        view.map(source, &look, &Work::default()).map(|mapped| mapped.len())
    }

    #[test]
    fn the_values_of_one_source_are_bounded() {
        let view = "map a to b/<expand()> insert other at /x";
        let large = format!("\"{}\"", "x".repeat(900_000));
        assert_eq!(count(view, "[{},{},{},{}]", &large), Ok(4));
        assert_eq!(count(view, "[{},{},{},{},{},{}]", &large), Err(Missing::TooLarge));
    }

    #[test]
    fn the_work_for_one_source_is_bounded() {
        let view = "map a to b/<expand()> insert other key /k at /x";
        let large = format!("{{\"k\":1,\"x\":\"{}\"}}", "x".repeat(900_000));
        let items = format!("[{}{{}}]", "{},".repeat(99));
        assert_eq!(count(view, &items, "{\"k\":1}"), Ok(100));
        assert_eq!(count(view, &items, &large), Err(Missing::TooMuchWork));
    }

    #[test]
    fn paths_are_not_built_beyond_their_longest_length() {
        let view = format!("map a to b/<scalar(/k)> separator '{}'", "-".repeat(1_000));
        let value = |slashes: usize| format!("{{\"k\":\"a{}b\"}}", "/".repeat(slashes));
        assert_eq!(count(&view, &value(1), ""), Ok(1));
        assert_eq!(count(&view, &value(1_000), ""), Err(Missing::LongPath));
        let long = format!("{{\"k\":\"{}\"}}", "x".repeat(limits::PATH_BYTES_MAX));
        assert_eq!(count("map a to b/<scalar(/k)>", &long, ""), Err(Missing::LongPath));
    }

    #[test]
    fn long_texts_match_no_regular_expression() {
        let view = "map a to b process { if \"/k =~ 'x*'\" continue }";
        let value = |bytes: usize| format!("{{\"k\":\"{}\"}}", "x".repeat(bytes));
        assert_eq!(count(view, &value(limits::VIEW_MATCHED_BYTES_MAX), ""), Ok(1));
        let longer = value(limits::VIEW_MATCHED_BYTES_MAX + 1);
        assert_eq!(count(view, &longer, ""), Err(Missing::NoBranch));
    }

    #[test]
    fn no_operation_of_a_patch_makes_a_value_too_deep() {
        let nested = "[".repeat(100) + &"]".repeat(100);
        let innermost = "/0".repeat(99);
        let add = |name: &str| format!(r#"{{"op":"add","path":"/{name}","value":{nested}}}"#);
        let movement = format!(r#"{{"op":"move","from":"/b","path":"/a{innermost}/-"}}"#);
        let remove = r#"{"op":"remove","path":"/a"}"#;
        let view = |middle: &str| {
            format!("map a to b patch '[{},{},{middle}{remove}]'", add("a"), add("b"))
        };
        assert_eq!(count(&view(""), "{}", ""), Ok(1));
        let deep = count(&view(&format!("{movement},")), "{}", "");
        assert!(matches!(deep, Err(Missing::Failed(_))), "{deep:?}");
    }
}
