//! Topic views: topics that are made of others, and follow them.
//!
//! ```text
//! view           = "map" selector "to" path { transformation } { insertion } { option }
//! path           = { text | "<" directive ">" }, in quotes or without white space
//! directive      = "path" "(" start [ "," count ] ")" | "scalar" "(" pointer ")"
//!                | "expand" "(" [ pointer ] [ "," key pointer ] ")"
//! transformation = "patch" quoted JSON patch | "process" "{" statement "}"
//! statement      = operations | "if" quoted condition operations { "elseif" quoted condition operations }
//!                  [ "else" operations ]
//! operations     = operation { ";" operation }
//! operation      = "set" "(" pointer [ "," ( constant | pointer | "calc" quoted calculation ) ] ")" [ "format" quoted format ]
//!                | "remove" "(" pointer ")" | "continue"
//! insertion      = "insert" path [ "key" pointer ] "at" pointer [ "default" constant ]
//! option         = "as" "<value(" pointer ")>" | "with" "properties" key ":" value { "," key ":" value }
//!                | "throttle" "to" number "updates" "every" period | "delay" "by" period
//!                | "separator" quoted text | "preserve" "topics" | "type" topic type
//! ```
//!
//! `docs/reference/view-syntax.md` says what each of them does. The topics that a view makes are *reference
//! topics*: topics of the replicated state like all others, but clients cannot write them.

mod decimal;
mod derive;
mod explain;
mod map;
mod parse;
mod specification;
mod table;
#[cfg(test)]
mod tests;
mod timing;

pub use self::explain::{Claimant, Explanation, Made, Preview, PreviewedTopic, preview};
pub use self::map::{JsonPatch, Missing, PatchFailure};
pub use self::parse::ViewError;
pub use self::specification::ViewSpecification;
pub use self::table::{View, ViewDefinition, ViewTable};

pub(crate) use self::derive::{CatchUp, derive};
pub(crate) use self::table::{Claim, Outputs, PassedValue, Passing, Postponed, Progress, Turn};
pub(crate) use self::timing::{Reading, Waiting, WaitingChange, Window};

/// A fuzz target: the text of a specification, and behind a line break that of a JSON value.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_topic_view(bytes: &[u8]) {
    use self::map::{Source, SourceValue, Work};
    use crate::topic::path::TopicPath;
    use crate::topic::specification::TopicType;

    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (text, value) = text.split_once('\n').unwrap_or((text, "{\"a\":[1,{\"b\":\"x\"}]}"));
    let view = match ViewSpecification::parse(text) {
        Ok(view) => view,
        Err(error) => {
            assert!(error.at <= text.len(), "the place is in the text");
            return;
        }
    };
    let again = ViewSpecification::parse(view.as_str()).expect("its own text is legal");
    assert_eq!(view, again);
    if crate::topic::json::check(value.as_bytes()).is_err() {
        return;
    }
    let bytes = bytes::Bytes::copy_from_slice(value.as_bytes());
    let path = TopicPath::parse("a/b/c").expect("the path is legal");
    let (topic_type, value) = (TopicType::Json, SourceValue::Bytes(&bytes));
    let look = |path: &TopicPath| Some(format!("{:?}", path.as_str()));
    let source = Source { path: &path, topic_type, value };
    if let Ok(mapped) = view.map(source, &look, &Work::default()) {
        let to = view.type_for(topic_type);
        for topic in mapped {
            let value = topic.value.as_deref();
            let checked = crate::topic::value::check(to, value);
            assert!(checked.is_ok(), "{to} {value:?}: {checked:?}");
        }
    }
}
