//! Settings from environment variables: `QUORATE_CLUSTER_SEEDS` is `cluster.seeds`.

use std::ffi::OsString;
use std::path::Path;

use super::error::ConfigError;
use super::settings::{known_keys, variable_readers};
use super::table::Written;

const PREFIX: &str = "QUORATE_";
/// An unknown name that differs from a setting's in more places is taken for that of another program.
const MISSPELLING_MAX: usize = 2;
/// A name up to this length may differ in one place only, because `QUORATE_HOME` is no misspelling of `QUORATE_NAME`.
const SHORT_NAME_BYTES: usize = PREFIX.len() + 4;
/// No setting has these words. Kubernetes sets `QUORATE_NODE_PORT`, for example, for a service named `quorate-node`.
const KUBERNETES_WORDS: [&str; 2] = ["PORT", "SERVICE"];

/// What the environment has contributed to the settings.
#[derive(Debug, Default)]
pub(super) struct Variables {
    keys: Vec<&'static str>,
    pub(super) warnings: Vec<String>,
}

impl Variables {
    /// Adds the variables for settings that the file lacks. An empty one counts as not set. The file has precedence, as a
    /// script for a release that read no variables may have a `QUORATE_DIR` for another purpose.
    pub(super) fn apply(
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        written: &mut Written,
    ) -> Result<Self, ConfigError> {
        let (mut applied, readers) = (Self::default(), variable_readers());
        for (name, text) in environment.into_iter().filter(|(_, text)| !text.is_empty()) {
            let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) else {
                continue;
            };
            let Some(&(key, read)) = readers.iter().find(|(key, _)| name_of(key) == name) else {
                refuse_misspelling(name)?;
                continue;
            };
            let value = read(text.to_str().ok_or_else(|| ConfigError::Value {
                key,
                value: format!("{} ({name})", text.to_string_lossy()),
                limit: "a UTF-8 string".to_owned(),
                fix: "correct the variable",
            })?);
            if let Some(of_file) = written.get(key).filter(|of_file| **of_file != value) {
                applied
                    .warnings
                    .push(format!("{name} has no effect: the file has {key} = {of_file}"));
                continue;
            }
            written.set(key, value);
            applied.keys.push(key);
        }
        Ok(applied)
    }

    /// Refuses a `QUORATE_DIR` that leads away from existing data: the node would begin an empty cluster.
    pub(super) fn check_directory(&self, dir: &Path, default: &Path) -> Result<(), ConfigError> {
        let existing = default.canonicalize().ok().filter(|_| self.keys.contains(&"dir"));
        if existing.is_none() || existing == dir.canonicalize().ok() {
            return Ok(());
        }
        Err(self.explain(ConfigError::Value {
            key: "dir",
            value: dir.display().to_string(),
            limit: format!("the default directory {} exists too", default.display()),
            fix: "unset the variable, or specify the right directory in the file or with --dir",
        }))
    }

    /// Names the variable in an error about its setting.
    pub(super) fn explain(&self, mut error: ConfigError) -> ConfigError {
        if let ConfigError::Value { key, value, .. } = &mut error
            && self.keys.contains(key)
        {
            *value = format!("{value} ({} is set)", name_of(key));
        }
        error
    }
}

/// The names of the environment variables that are settings of a node.
pub fn variable_names() -> impl Iterator<Item = String> {
    known_keys().into_iter().map(name_of)
}

fn name_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_ascii_uppercase())
}

/// A node that ignored a misspelt variable would run without the backup or the limit that the operator has asked for.
fn refuse_misspelling(name: &str) -> Result<(), ConfigError> {
    if name.split('_').any(|word| KUBERNETES_WORDS.contains(&word)) {
        return Ok(());
    }
    let capitals = name.to_ascii_uppercase();
    let distances = variable_names().map(|known| (strsim::osa_distance(&capitals, &known), known));
    let is_near = |(distance, known): &(usize, String)| {
        *distance <= if known.len() > SHORT_NAME_BYTES { MISSPELLING_MAX } else { 1 }
    };
    match distances.filter(is_near).min() {
        Some((_, nearest)) => Err(ConfigError::UnknownVariable { name: name.to_owned(), nearest }),
        None => Ok(()),
    }
}
