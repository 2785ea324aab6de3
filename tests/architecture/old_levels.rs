//! Only `src/domain/legacy/` names or compares the feature levels from which no node serves.

use std::collections::BTreeMap;
use std::path::Path;

use crate::read_tree;
use crate::source::Source;

const LEGACY: &str = "src/domain/legacy/";
const DEFINITION: &str = "src/model/node/feature_level.rs";
/// The number of `FeatureLevel::SERVED`.
const SERVED: u8 = 8;
/// The two names of old levels that are public, and the places that may use them.
const OLD_NAMES: [(&str, &[&str]); 2] = [
    (
        "OLDEST",
        &[
            // Stored data without a level has the oldest one.
            "src/domain/apply/bootstrap_cluster.rs",
            "src/domain/apply/node_started.rs",
            "src/domain/configuration.rs",
            "src/domain/machine/snapshot/read/",
            // These files propose commands that name no level.
            "src/replication/background/cluster_duties/start.rs",
            "src/replication/local/",
            "src/replication/members/reconciliation.rs",
        ],
    ),
    ("LOCAL", &["src/replication/local/", "src/gateway/session/service/commands.rs"]),
];

#[test]
fn only_the_legacy_module_names_old_levels() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = BTreeMap::new();
    read_tree(root, &root.join("src"), &mut files);
    assert!(files.contains_key(&format!("{LEGACY}mod.rs")), "the old rules have moved");
    let served = format!("const SERVED: Self = Self({SERVED});");
    assert!(files.get(DEFINITION).is_some_and(|text| text.contains(&served)), "{served}");
    let places = files.iter().flat_map(|(path, text)| {
        lines_with_old_levels(path, text).into_iter().map(move |line| format!("{path}:{line}"))
    });
    let places: Vec<String> = places.collect();
    assert!(places.is_empty(), "use a field of `legacy::Rules` at:\n{}", places.join("\n"));
}

#[test]
fn planted_old_levels_are_found() {
    let (host, reader) = ("src/gateway/lib.rs", "src/domain/configuration.rs");
    for (path, text, is_found) in [
        (host, "level >= FeatureLevel(7)", true),
        (host, "level == FeatureLevel::OLDEST", true),
        (host, "level > FeatureLevel::LOCAL", true),
        (host, "configuration.feature_level().0 < 4", true),
        (host, "level.0 >= 6", true),
        (host, "settings.feature_level != 7", true),
        (reader, "level < FeatureLevel(4)", true),
        (DEFINITION, "pub const VIEWS: Self = Self(5);", true),
        (DEFINITION, "pub const LOCAL: Self = Self(3);", false),
        (reader, "level == FeatureLevel::OLDEST", false),
        (host, "level >= FeatureLevel::SERVED && level < FeatureLevel(10)", false),
        (host, "FeatureLevel(number); protocol_level == 5", false),
        (host, "mod tests { const OLD: FeatureLevel = FeatureLevel(7); }", false),
        ("src/gateway/tests.rs", "FeatureLevel(7)", false),
        ("src/domain/legacy/mod.rs", "level >= FeatureLevel(7)", false),
    ] {
        assert_eq!(!lines_with_old_levels(path, text).is_empty(), is_found, "{path}: {text}");
    }
}

/// The lines of a file's product code that name an old level without being allowed to.
fn lines_with_old_levels(path: &str, text: &str) -> Vec<usize> {
    let is_for_tests = path.contains("/tests/")
        || ["tests.rs", "/fixture.rs", "/fuzzing.rs"].iter().any(|end| path.ends_with(end));
    if !path.ends_with(".rs") || is_for_tests || path.starts_with(LEGACY) {
        return Vec::new();
    }
    let tokens = Source::read(path, text).tokens;
    let words: Vec<&str> = tokens.iter().map(|token| token.text.as_str()).collect();
    let found = tokens.iter().enumerate().filter(|(at, token)| {
        !token.in_tests && begins_with_old_level(path, words.get(*at..).unwrap_or_default())
    });
    found.map(|(_, token)| token.line).collect()
}

fn begins_with_old_level(path: &str, words: &[&str]) -> bool {
    let is_old = |number: &str| number.parse::<u8>().is_ok_and(|level| level < SERVED);
    match words {
        ["FeatureLevel", "::", name, ..] => OLD_NAMES.iter().any(|(old, places)| {
            old == name && !places.iter().any(|place| path.starts_with(place))
        }),
        ["FeatureLevel", "(", number, ")", ..] => is_old(number),
        ["const", name, ":", "Self", "=", "Self", "(", number, ..] if path == DEFINITION => {
            is_old(number) && OLD_NAMES.iter().all(|(old, _)| old != name)
        }
        ["feature_level", "(", ")", ".", "0", rest @ ..]
        | ["feature_level" | "level", ".", "0", rest @ ..]
        | ["feature_level", rest @ ..] => match rest {
            ["<" | ">" | "=" | "!", "=", number, ..] | ["<" | ">", number, ..] => is_old(number),
            _ => false,
        },
        _ => false,
    }
}
