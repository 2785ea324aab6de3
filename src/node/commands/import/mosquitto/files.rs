//! Finds the files of an installation, and splits them into lines.

use std::io;
use std::path::{Path, PathBuf};

use super::conf::ConfOption;
use crate::commands::import::source::{self, Place};
use crate::commands::import::translation::Translation;
use quorate_runtime::config::text_file;

/// Where Linux packages, the container image and Homebrew keep the configuration.
const USUAL_DIRECTORIES: [&str; 4] = [
    "/etc/mosquitto",
    "/mosquitto/config",
    "/usr/local/etc/mosquitto",
    "/opt/homebrew/etc/mosquitto",
];

/// The main configuration file and its directory, which may be a copy from another machine.
#[derive(Debug)]
pub(super) struct Installation {
    pub(super) conf: PathBuf,
    dir: PathBuf,
}

/// A line that is neither blank nor has `#` in its first column, without the white space around it.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) place: Place,
    pub(super) text: String,
}

impl Installation {
    pub(super) fn of(conf: &Path) -> Self {
        Self { conf: conf.to_owned(), dir: conf.parent().map(Path::to_owned).unwrap_or_default() }
    }

    /// The file or directory that an option names. A copy takes precedence over this machine's installation.
    pub(super) fn locate(&self, option: &ConfOption, to: &mut Translation) -> PathBuf {
        let unquoted = option.value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let written = Path::new(unquoted.unwrap_or(&option.value));
        let below = USUAL_DIRECTORIES.iter().find_map(|usual| written.strip_prefix(usual).ok());
        let Some(copy) = below.map(|below| self.dir.join(below)).filter(|copy| copy.exists())
        else {
            if below.is_some() && written.exists() {
                let what =
                    format!("{} is read from this machine's {}", option.key, written.display());
                let why = "the imported directory has no copy of it; if it belongs to another broker, add the copy";
                to.note(&option.place, what, why);
            }
            return self.dir.join(written);
        };
        let original = written.canonicalize().ok();
        if original.is_some() && original != copy.canonicalize().ok() {
            let what = format!("{} is read from {}", option.key, copy.display());
            to.note(&option.place, what, "the imported directory takes precedence");
        }
        copy
    }

    /// The lines of the file that an option names.
    pub(super) fn read(
        &self,
        option: &ConfOption,
        to: &mut Translation,
    ) -> anyhow::Result<Vec<Line>> {
        let path = self.locate(option, to);
        self.lines(&path).map_err(|error| option.unreadable(&path, &error))
    }

    pub(super) fn lines(&self, path: &Path) -> io::Result<Vec<Line>> {
        let text = text_file::decode(source::bytes_of(path)?.as_slice(), None)?;
        let end = if text.contains('\n') { '\n' } else { '\r' };
        let file = self.name_of(path);
        let lines = (1..).zip(text.split(end));
        let lines = lines.filter(|(_, line)| !line.starts_with('#'));
        let lines = lines.map(|(number, line)| Line {
            place: Place::of_line(&file, number),
            text: line.trim_ascii().to_owned(),
        });
        Ok(lines.filter(|line| !line.text.is_empty()).collect())
    }

    /// The name of a file in notes and errors.
    pub(super) fn name_of(&self, path: &Path) -> String {
        let path = path.strip_prefix(&self.dir).unwrap_or(path);
        path.to_string_lossy().replace(char::is_control, "?")
    }
}

/// The first word of a text, and the rest after the spaces and tabs that follow it.
pub(super) fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_ascii_start())
}
