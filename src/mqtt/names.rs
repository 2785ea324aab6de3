//! Topic names as paths, and topic filters as selectors.
//!
//! A level of a name may be empty and a segment of a path may not. So a level of only percent signs, or of none, is a
//! segment with one more; every other level is itself.

use std::borrow::Cow;

use quorate_domain::limits::{GROUP_BYTES_MAX, PATH_BYTES_MAX, SELECTOR_BYTES_MAX};
use quorate_domain::topic::path::TopicPath;

/// The beginning of a shared subscription.
const SHARED: &str = "$share/";
/// The beginning of a shared subscription without a name, as EMQX has it.
pub(super) const QUEUE: &str = "$queue/";

/// The names at which the bridges of Mosquitto announce whether they are connected.
pub(super) const BRIDGE_STATES: &str = "$SYS/broker/connection/+/state";

/// Whether this is one of the few names with `$` at which a client may publish.
pub(super) fn is_bridge_state(name: &str) -> bool {
    name.starts_with('$') && matches(BRIDGE_STATES, name)
}

pub(super) fn is_shared(filter: &str) -> bool {
    filter.starts_with(SHARED) || filter.starts_with(QUEUE)
}

/// A filter without the name of its share, if it has one; `None` if that is not legal \[MQTT-4.8.2-1, -2\].
pub(super) fn without_share(filter: &str) -> Option<&str> {
    let Some(shared) = filter.strip_prefix(SHARED) else {
        return Some(filter.strip_prefix(QUEUE).unwrap_or(filter));
    };
    let (name, filter) = shared.split_once('/')?;
    ((1..=GROUP_BYTES_MAX).contains(&name.len()) && !name.contains(['+', '#'])).then_some(filter)
}

fn has_only_percent_signs(level: &str) -> bool {
    level.bytes().all(|byte| byte == b'%')
}

fn segment_of(level: &str) -> Cow<'_, str> {
    match has_only_percent_signs(level) {
        true => Cow::Owned(format!("{level}%")),
        false => Cow::Borrowed(level),
    }
}

/// The path of a topic name; `None` if that is too long.
pub(super) fn path_of(name: &str) -> Option<TopicPath> {
    if !name.split('/').any(has_only_percent_signs) {
        return TopicPath::parse(name).ok();
    }
    TopicPath::parse(&name.split('/').map(segment_of).collect::<Vec<_>>().join("/")).ok()
}

/// The topic name of a path; `None` if it cannot have one.
pub(super) fn name_of(path: &str) -> Option<Cow<'_, str>> {
    if !path.bytes().any(|byte| matches!(byte, b'+' | b'#' | 0 | b'%')) {
        return Some(Cow::Borrowed(path));
    }
    if path == "%" || path.bytes().any(|byte| matches!(byte, b'+' | b'#' | 0)) {
        return None;
    }
    let levels = path.split('/').map(|segment| {
        segment.strip_prefix('%').filter(|rest| has_only_percent_signs(rest)).unwrap_or(segment)
    });
    Some(Cow::Owned(levels.collect::<Vec<_>>().join("/")))
}

/// The selector of all topics that a filter matches, and of those below `$` that it does not; `None`: it is no filter.
pub(super) fn selector_of(filter: &str) -> Option<String> {
    if filter.is_empty() {
        return None;
    }
    if !filter.contains(['+', '#']) {
        return Some(format!(">{}", path_of(filter)?));
    }
    let (levels, below) = match filter.strip_suffix("/#") {
        Some(levels) => (levels, "//"),
        None if filter == "#" => ("+", "//"),
        None => (filter, ""),
    };
    if levels.len() > PATH_BYTES_MAX {
        return None;
    }
    let pattern = |level: &str| match level {
        "+" => Some(".*".to_owned()),
        _ => (!level.contains(['+', '#'])).then(|| quoted(&segment_of(level))),
    };
    let patterns: Vec<String> = levels.split('/').map(pattern).collect::<Option<_>>()?;
    Some(format!("?{}{below}", patterns.join("/"))).filter(|it| it.len() <= SELECTOR_BYTES_MAX)
}

/// The rule that a filter without a selector breaks.
pub(super) fn broken_rule(filter: &str) -> String {
    match without_share(filter) {
        None => format!(
            "a shared subscription needs a name of 1 to {GROUP_BYTES_MAX} bytes without + or #, \
             followed by a filter"
        ),
        Some(filter) if filter.contains(['+', '#']) && filter.len() <= PATH_BYTES_MAX => {
            "+ and # must each fill a whole level, and # must be the last level".to_owned()
        }
        Some(_) => length_rule(),
    }
}

/// The rule that a name without a path breaks.
pub(super) fn length_rule() -> String {
    format!(
        "a topic name must have 1 to {PATH_BYTES_MAX} bytes, where an empty level counts as one byte"
    )
}

/// The pattern that matches only this segment.
fn quoted(segment: &str) -> String {
    let quote = |letter: char| r"\.*?^$|()[]{}".contains(letter).then_some('\\');
    segment.chars().flat_map(|letter| quote(letter).into_iter().chain([letter])).collect()
}

/// Whether a filter matches a name. A wildcard at its beginning does not match `$` \[MQTT-4.7.2-1\].
pub(super) fn matches(filter: &str, name: &str) -> bool {
    if name.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = name.split('/');
    for wanted in filter.split('/') {
        if wanted == "#" {
            return true;
        }
        if !levels.next().is_some_and(|level| wanted == "+" || wanted == level) {
            return false;
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use quorate_domain::selector::Selector;

    #[test]
    fn only_levels_of_percent_signs_differ_from_their_segments() {
        for (name, path) in [("a b/ü.1", "a b/ü.1"), ("/a//", "%/a/%/%"), ("%/5%", "%%/5%")] {
            assert_eq!(path_of(name).unwrap().as_str(), path);
        }
        assert_eq!(["a/+", "a#", "%"].map(name_of), [None, None, None]);
        assert_eq!(path_of(&"/".repeat(600)), None);
    }

    #[test]
    fn filters_are_those_of_the_standard() {
        let too_long = "a".repeat(PATH_BYTES_MAX) + "/+";
        for illegal in ["", "a#", "#/a", "a/#/#", "a+/b", "+a", &too_long] {
            assert_eq!(selector_of(illegal), None, "{illegal}");
        }
        let long = format!("$share/{}/a", "g".repeat(GROUP_BYTES_MAX + 1));
        let shared = ["$share/g/a/+", "$share/g", "$share//a", "$share/+/a", &long];
        assert_eq!(shared.map(without_share), [Some("a/+"), None, None, None, None]);
        for (filter, name, expected) in [
            ("a/#", "a", true),
            ("a/+", "a", false),
            ("a/+", "a/", true),
            ("+", "/a", false),
            ("#", "$SYS/a", false),
            ("$SYS/#", "$SYS/a", true),
        ] {
            assert_eq!(matches(filter, name), expected, "{filter} {name}");
        }
    }

    proptest! {
        #[test]
        fn a_selector_selects_what_its_filter_matches(
            levels in proptest::collection::vec(("[ -\"$-*,-.0-~ü\n]{0,2}", 0..4_u8), 1..4),
            other in "[a%]{0,2}",
            below in 0..3_usize,
        ) {
            let name = levels.iter().map(|(level, _)| level.as_str()).collect::<Vec<_>>().join("/");
            let filter = levels.iter().map(|(level, choice)| match choice {
                0 => "+",
                1 => &other,
                _ => level,
            });
            let filter = filter.collect::<Vec<_>>().join("/") + ["", "/#", "/+"][below];
            prop_assume!(!name.is_empty() && !filter.is_empty() && !name.starts_with('$'));
            let path = path_of(&name).unwrap();
            prop_assert_eq!(name_of(path.as_str()).unwrap(), name.as_str());
            let selector = Selector::parse(&selector_of(&filter).unwrap()).unwrap();
            prop_assert_eq!(selector.matches(&path), matches(&filter, &name), "{}", selector);
        }
    }
}
