//! Conditional requests: entity tags are versions of topics.

use axum::http::{HeaderMap, HeaderName, header};

use crate::problem::Problem;
use quorate_domain::id::{Index, Position};
use quorate_domain::limits::CONSTRAINT_NODES_MAX;
use quorate_protocol::ErrorCode;
use quorate_protocol::topic::ConstraintNode;

/// The entity tags of one header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Tags {
    /// `*`: whatever there is.
    Any,
    /// One of these versions. Tags that no topic has are left out.
    Of(Vec<Tag>),
}

/// One entity tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag {
    version: Index,
    /// It does not promise equal bytes, so that no change may depend on it.
    is_weak: bool,
}

/// What has to be true of a topic, so that it may be set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Condition {
    /// In the form of commands.
    pub(super) constraint: Vec<ConstraintNode>,
    /// There is a topic.
    pub(super) exists: bool,
}

/// The entity tag of a version.
#[must_use]
pub(super) fn tag_of(version: Index) -> String {
    format!("\"{version}\"")
}

/// Whether the client has this version of a topic already, by `If-None-Match`.
///
/// # Errors
/// [`Problem`]: the header cannot be read.
pub(super) fn is_known(headers: &HeaderMap, version: Index) -> Result<bool, Problem> {
    Ok(match tags(headers, &header::IF_NONE_MATCH)? {
        None => false,
        Some(Tags::Any) => true,
        Some(Tags::Of(tags)) => tags.iter().any(|tag| tag.version == version),
    })
}

/// Whether a topic that is read may be sent, by `If-Match`: none is the version of one without a value.
///
/// # Errors
/// [`Problem`]: the header cannot be read.
pub(super) fn is_wanted(headers: &HeaderMap, version: Option<Index>) -> Result<bool, Problem> {
    Ok(match tags(headers, &header::IF_MATCH)? {
        None | Some(Tags::Any) => true,
        Some(Tags::Of(tags)) => tags.iter().any(|tag| !tag.is_weak && Some(tag.version) == version),
    })
}

/// The condition of a change, by `If-Match` and `If-None-Match`.
///
/// # Errors
/// [`Problem`]: the headers cannot be read, or can never be true.
pub(super) fn condition(headers: &HeaderMap) -> Result<Condition, Problem> {
    let invalid = |text: &str| Problem::new(ErrorCode::InvalidConstraint, text);
    let (is, is_not) = (tags(headers, &header::IF_MATCH)?, tags(headers, &header::IF_NONE_MATCH)?);
    match (is, is_not) {
        (None, None) => Ok(Condition::default()),
        (None, Some(Tags::Any)) => {
            Ok(Condition { constraint: vec![ConstraintNode::NoTopic], exists: false })
        }
        (None, Some(Tags::Of(_))) => {
            Err(invalid("a write accepts only If-None-Match: *, or If-Match with a version"))
        }
        (Some(_), Some(_)) => Err(invalid("use either If-Match or If-None-Match, not both")),
        (Some(Tags::Any), None) => Ok(Condition { constraint: Vec::new(), exists: true }),
        (Some(Tags::Of(tags)), None) => {
            let strong = tags.iter().filter(|tag| !tag.is_weak);
            let mut versions: Vec<ConstraintNode> =
                strong.map(|tag| ConstraintNode::Version { version: tag.version }).collect();
            let count = u8::try_from(versions.len()).ok();
            match count.filter(|count| usize::from(*count) < CONSTRAINT_NODES_MAX) {
                Some(0) => {
                    let text =
                        "If-Match contains no version that can be used as a condition for a write";
                    Err(Problem::new(ErrorCode::UnsatisfiedConstraint, text))
                }
                Some(1) => Ok(Condition { constraint: versions, exists: true }),
                Some(count) => {
                    versions.insert(0, ConstraintNode::Or { count });
                    Ok(Condition { constraint: versions, exists: true })
                }
                None => Err(invalid("If-Match has too many versions")),
            }
        }
    }
}

/// The tags of a header; none: it is missing.
fn tags(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>, Problem> {
    let mut found = None;
    for value in headers.get_all(name) {
        let read = value.to_str().ok().and_then(parse).ok_or_else(|| {
            let text = format!("{name} must be * or a list of quoted versions, such as \"78.3\"");
            Problem::new(ErrorCode::InvalidConstraint, text)
        })?;
        found = Some(match (found, read) {
            (Some(Tags::Any), _) | (_, Tags::Any) => Tags::Any,
            (Some(Tags::Of(before)), Tags::Of(tags)) => Tags::Of([before, tags].concat()),
            (None, tags) => tags,
        });
    }
    Ok(found)
}

/// Reads `*` or a list of tags (RFC 9110, 8.8.3); none: it is neither.
fn parse(text: &str) -> Option<Tags> {
    let mut rest = text.trim();
    if rest == "*" {
        return Some(Tags::Any);
    }
    if rest.is_empty() {
        return None;
    }
    let mut tags = Vec::new();
    while !rest.is_empty() {
        let (is_weak, quoted) = match rest.strip_prefix("W/") {
            Some(quoted) => (true, quoted),
            None => (false, rest),
        };
        let (opaque, after) = quoted.strip_prefix('"')?.split_once('"')?;
        tags.extend(version(opaque).map(|version| Tag { version, is_weak }));
        let after = after.trim_start();
        if !after.is_empty() && !after.starts_with(',') {
            return None;
        }
        rest = after.trim_start_matches([',', ' ', '\t']);
    }
    Some(Tags::Of(tags))
}

/// The version that a tag names, if it is one of ours.
fn version(opaque: &str) -> Option<Index> {
    let index = opaque.parse::<Position>().ok()?.index;
    (index.to_string() == opaque).then_some(index)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    const VERSION: Index = Index(78 << 16 | 3);

    fn headers(given: &[(HeaderName, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in given {
            headers.append(name, HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    #[test]
    fn tags_are_read_as_versions() {
        assert_eq!(tag_of(VERSION), "\"78.3\"");
        let tag = |is_weak| Tag { version: VERSION, is_weak };
        for (text, expected) in [
            ("*", Some(Tags::Any)),
            ("\"78.3\"", Some(Tags::Of(vec![tag(false)]))),
            (
                " W/\"78.3\" , \"other, one\",, \"78.3\"",
                Some(Tags::Of(vec![tag(true), tag(false)])),
            ),
            ("\"78\"", Some(Tags::Of(vec![]))),
            ("\"78.3.0\"", Some(Tags::Of(vec![]))),
            ("", None),
            ("78.3", None),
            ("\"78.3", None),
            ("\"78.3\" \"78.3\"", None),
            ("*, \"78.3\"", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }

    #[test]
    fn a_reader_is_spared_what_it_has() {
        let known = |value| is_known(&headers(&[(header::IF_NONE_MATCH, value)]), VERSION);
        assert_eq!(known("\"78.2\", W/\"78.3\""), Ok(true));
        assert_eq!((known("\"78.2\""), known("*")), (Ok(false), Ok(true)));
        assert_eq!(is_known(&HeaderMap::new(), VERSION), Ok(false));
        let both = [(header::IF_NONE_MATCH, "\"1.0\""), (header::IF_NONE_MATCH, "\"78.3\"")];
        assert_eq!(is_known(&headers(&both), VERSION), Ok(true));
        assert!(known("78.3").is_err());
    }

    #[test]
    fn a_reader_may_want_one_version_only() {
        let wanted = |value, version| is_wanted(&headers(&[(header::IF_MATCH, value)]), version);
        for (value, expected) in [
            ("\"78.3\"", true),
            ("\"1.0\", \"78.3\"", true),
            ("*", true),
            ("\"78.2\"", false),
            ("W/\"78.3\"", false),
        ] {
            assert_eq!(wanted(value, Some(VERSION)), Ok(expected), "{value}");
        }
        assert_eq!((wanted("*", None), wanted("\"78.3\"", None)), (Ok(true), Ok(false)));
        assert_eq!(is_wanted(&HeaderMap::new(), None), Ok(true));
        assert!(wanted("78.3", None).is_err());
    }

    #[test]
    fn changes_depend_on_versions() {
        let is = |value| condition(&headers(&[(header::IF_MATCH, value)]));
        let version = ConstraintNode::Version { version: VERSION };
        let of = |constraint, exists| Ok(Condition { constraint, exists });
        assert_eq!(is("\"78.3\""), of(vec![version.clone()], true));
        let either = vec![ConstraintNode::Or { count: 2 }, version.clone(), version];
        assert_eq!(is("\"78.3\", \"78.3\""), of(either, true));
        assert_eq!(is("*"), of(vec![], true));
        assert_eq!(condition(&HeaderMap::new()), of(vec![], false));
        for unsatisfied in ["W/\"78.3\"", "\"x\""] {
            assert_eq!(is(unsatisfied).unwrap_err().code, ErrorCode::UnsatisfiedConstraint);
        }
        let is_not = |value| condition(&headers(&[(header::IF_NONE_MATCH, value)]));
        assert_eq!(is_not("*"), of(vec![ConstraintNode::NoTopic], false));
        assert!(is_not("\"78.3\"").is_err());
        let many = vec!["\"78.3\""; CONSTRAINT_NODES_MAX].join(",");
        assert_eq!(is(&many).unwrap_err().code, ErrorCode::InvalidConstraint);
    }
}
