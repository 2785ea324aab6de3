//! Where a backup goes: a new file, which gets its name once it is complete, or a stream.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_storage::Disk as _;
use quorate_storage::disk::RealDisk;

use crate::failure::Failure;
use crate::output;
use quorate_runtime::entropy;

/// The names of standard output. Opening the paths would fail for a socket, or for a pipe of another user.
const STANDARD_OUTPUT: [&str; 4] = ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"];
/// A backup has all values and password hashes.
const OWNER_ONLY: u32 = 0o600;

/// An open destination. Dropping it removes an incomplete file.
#[derive(Debug)]
pub struct Destination {
    file: File,
    path: PathBuf,
    kind: Kind,
}

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    NewFile {
        partial: PathBuf,
    },
    StandardOutput,
    /// A named pipe or a character device.
    Stream,
}

impl Destination {
    /// Opens the destination that the command line names.
    ///
    /// # Errors
    /// Exit code 2 for an existing file or a terminal, and 1 if the system refuses.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let file_type = path.metadata().map(|found| found.file_type());
        let (file, kind) = if STANDARD_OUTPUT.iter().any(|name| path.as_os_str() == *name) {
            (output::as_file(), Kind::StandardOutput)
        } else if file_type.is_ok_and(|it| it.is_fifo() || it.is_char_device()) {
            (File::options().write(true).open(path), Kind::Stream)
        } else if path.is_dir() {
            return Err(Failure::usage(format!(
                "{} is a directory; the last argument must be the file to create",
                path.display()
            )));
        } else if path.to_string_lossy().contains("://") {
            return Err(Failure::usage(format!(
                "{} is a URL; specify a file, pipe `quorate backup -` to an upload tool, or set `backup.url` for continuous backup",
                path.display()
            )));
        } else if path.symlink_metadata().is_ok() {
            return Err(exists(path));
        } else {
            // The process id would not do: it is the same in every container.
            let mut partial = path.as_os_str().to_owned();
            partial.push(format!(".{:08x}.partial", entropy::number()? >> 32));
            let file = File::options().write(true).create_new(true).mode(OWNER_ONLY).clone();
            let created = RealDisk.create_dir(folder_of(path)).and_then(|()| file.open(&partial));
            (created, Kind::NewFile { partial: partial.into() })
        };
        let file = file.with_context(|| format!("cannot create {}", path.display()))?;
        if file.is_terminal() {
            return Err(Failure::usage(
                "a backup is binary, and is not written to a terminal; specify a file, or redirect the output \
                 (with kubectl, docker or ssh, omit -t)",
            ));
        }
        Ok(Self { file, path: path.to_owned(), kind })
    }

    /// Its name in messages.
    pub(super) fn name(&self) -> String {
        match self.kind {
            Kind::StandardOutput => "standard output".to_owned(),
            Kind::NewFile { .. } | Kind::Stream => self.path.display().to_string(),
        }
    }

    pub(super) fn is_standard_output(&self) -> bool {
        self.kind == Kind::StandardOutput
    }

    /// Whether another attempt can replace what was written.
    pub(super) fn can_start_over(&self) -> bool {
        matches!(self.kind, Kind::NewFile { .. })
    }

    /// A handle for one attempt. A file is emptied first.
    pub(super) fn writer(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        if self.can_start_over() {
            file.set_len(0)?;
            file.rewind()?;
        }
        Ok(file)
    }

    /// Makes a complete backup durable, and gives a file its name.
    pub(super) fn complete(&self) -> anyhow::Result<()> {
        let failed = || format!("cannot write {}", self.name());
        if self.file.metadata().is_ok_and(|found| found.is_file()) {
            self.file.sync_all().with_context(failed)?;
        }
        let Kind::NewFile { partial } = &self.kind else { return Ok(()) };
        // Unlike a rename, a link replaces no file that was created meanwhile.
        if std::fs::hard_link(partial, &self.path).is_err() {
            if self.path.symlink_metadata().is_ok() {
                return Err(exists(&self.path));
            }
            // Not every file system has links.
            std::fs::rename(partial, &self.path).with_context(failed)?;
        }
        RealDisk.sync_dir(folder_of(&self.path)).with_context(failed)
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        if let Kind::NewFile { partial } = &self.kind {
            let _renamed = std::fs::remove_file(partial);
        }
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

fn exists(path: &Path) -> anyhow::Error {
    Failure::usage(format!("{} exists; choose another name", path.display()))
}
