//! Writes files that must not exist yet: settings, rules, keys and reports.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
#[error("cannot write {}", path.display())]
pub struct Unwritten {
    pub path: PathBuf,
    pub source: io::Error,
}

/// Writes and flushes files, each given by path, content and mode. After an error it removes those that it has created,
/// since they would block the next attempt.
pub fn write<'a>(
    files: impl IntoIterator<Item = (&'a Path, &'a [u8], u32)>,
) -> Result<(), Unwritten> {
    let mut created = Vec::new();
    let written = files.into_iter().try_for_each(|(path, content, mode)| {
        let unwritten = |source| Unwritten { path: path.to_owned(), source };
        let opened = File::options().write(true).create_new(true).mode(mode).open(path);
        let mut file = opened.map_err(unwritten)?;
        created.push(path);
        file.write_all(content).and_then(|()| file.sync_all()).map_err(unwritten)
    });
    written.inspect_err(|_| created.iter().for_each(|path| _ = fs::remove_file(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_removes_the_new_files_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let [new, old] = ["new", "old"].map(|name| dir.path().join(name));
        write([(&*old, &b"kept"[..], 0o600)]).unwrap();
        let error = write([&*new, &*old].map(|path| (path, &b"other"[..], 0o600))).unwrap_err();
        assert_eq!((&error.path, new.exists()), (&old, false));
        assert_eq!(fs::read(old).unwrap(), b"kept");
    }
}
