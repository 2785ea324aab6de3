//! Finds unknown keys, and suggests the most similar known one.

use std::path::Path;

use super::error::ConfigError;

/// A key that differs from every known one in more places than this gets no suggestion.
const DISTANCE_MAX: usize = 3;

/// Refuses the first key of `table` that is not among `known`. Keys are written with their section,
/// as in `cluster.expect`.
pub(super) fn refuse_unknown(
    path: &Path,
    table: &toml::Table,
    known: &[&'static str],
) -> Result<(), ConfigError> {
    let mut found = Vec::new();
    collect("", table, known, &mut found);
    match found.into_iter().find(|key| !known.contains(&key.as_str())) {
        None => Ok(()),
        Some(key) => {
            let nearest = nearest(&key, known);
            Err(ConfigError::UnknownKey { path: path.to_owned(), key, nearest })
        }
    }
}

/// Every key that has a value, and every section that should be a table and is not.
fn collect(prefix: &str, table: &toml::Table, known: &[&str], found: &mut Vec<String>) {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        let section = format!("{key}.");
        match value {
            toml::Value::Table(inner) if known.iter().any(|known| known.starts_with(&section)) => {
                collect(&key, inner, known, found);
            }
            _ => found.push(key),
        }
    }
}

/// The known key with the smallest edit distance; the right name in another section counts as
/// similar.
fn nearest(key: &str, known: &[&'static str]) -> Option<&'static str> {
    let last = |key: &str| key.rsplit('.').next().map(str::to_owned).unwrap_or_default();
    let misplaced = known.iter().copied().find(|known| last(known) == last(key));
    let sections = known.iter().filter_map(|known| Some(known.split_once('.')?.0));
    // A line such as `backup.url = …` that was appended to a file with sections.
    let appended = sections.clone().find(|section| *section == last(key));
    let similar = known
        .iter()
        .copied()
        .chain(sections)
        .map(|known| (strsim::levenshtein(key, known), known))
        .min()
        .filter(|(distance, _)| *distance <= DISTANCE_MAX)
        .map(|(_, known)| known);
    appended.or(similar).or(misplaced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_key_is_found() {
        let known = ["name", "cluster.expect", "cluster.seeds", "log.retain_bytes"];
        assert_eq!(nearest("cluster.expcet", &known), Some("cluster.expect"));
        assert_eq!(nearest("nam", &known), Some("name"));
        assert_eq!(nearest("clutser", &known), Some("cluster"));
        assert_eq!(nearest("retain_bytes", &known), Some("log.retain_bytes"));
        assert_eq!(nearest("cluster.something_else", &known), None);
    }
}
