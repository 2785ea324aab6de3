//! The arguments that name a backup and a point in it, and reading the state there.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::archive::reading::{Point, ReadError, Reader, choose};
use crate::archive::{Access, History, Store};
use quorate_cli::compression::read_decompressed;
use quorate_cli::failure::Failure;
use quorate_cli::moment::Moment;
use quorate_cli::output;
use quorate_domain::id::Position;
use quorate_replication::BackupState;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

const TIMES: &str =
    "a time such as 2026-12-31T18:00:00Z, '2026-12-31 19:00 +01:00', 18:00 or '10 minutes ago'";

/// What a path on the command line refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// A backup file, a pipe or standard input.
    File,
    Store,
    DataDirectory,
}

impl Source {
    pub(super) fn of(path: &Path) -> Self {
        if path == "-" {
            Self::File
        } else if crate::offline::has_identity(path) {
            Self::DataDirectory
        } else if path.is_dir() || path.to_string_lossy().contains("://") {
            Self::Store
        } else {
            Self::File
        }
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct StoreArguments {
    /// The cluster to read, if the store has backups of several clusters. Give its name (backup.name), its
    /// cluster ID or its lineage ID. The first characters of an ID are enough.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// A file with S3 credentials, in the format of ~/.aws/credentials. By default, the AWS environment variables are
    /// used.
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// Get the S3 credentials from the IAM role of this machine or pod.
    #[arg(long, conflicts_with = "credentials_file")]
    iam_role: bool,
}

impl StoreArguments {
    /// Opens a store, and lists the selected histories, oldest first. There is at least one.
    pub(super) fn open(&self, url: &Path) -> anyhow::Result<(Store, Vec<History>)> {
        let (store, histories) = self.open_all(url)?;
        Ok((store, self.select(&histories)?))
    }

    pub(super) fn open_all(&self, url: &Path) -> anyhow::Result<(Store, Vec<History>)> {
        let url = url.to_string_lossy();
        let access =
            Access { credentials_file: self.credentials_file.clone(), iam_role: self.iam_role };
        let store =
            Store::open(&url, &access).map_err(|error| Failure::usage(error.to_string()))?;
        let progress = output::progress_in_bytes(None).with_message("listing the store");
        let mut histories = store.list().map_err(|error| failure(&error.into()))?;
        drop(progress);
        if histories.is_empty() {
            return Err(Failure::usage(format!(
                "{url} contains no continuous backup; specify the directory or URL of the setting backup.url"
            )));
        }
        histories.sort_by_key(History::began_ms);
        Ok((store, histories))
    }

    pub(super) fn select(&self, histories: &[History]) -> anyhow::Result<Vec<History>> {
        let Some(wanted) = &self.cluster else { return Ok(histories.to_vec()) };
        // A name such as `db` could also be the beginning of an ID.
        let named = histories.iter().filter(|it| it.name() == wanted);
        let is_name = named.clone().next().is_some();
        let is_wanted = |it: &&History| match is_name {
            // A history whose status is lost may have any name.
            true if it.status.is_none() => {
                named.clone().any(|other| other.began_ms() <= it.end().1)
            }
            true => it.name() == wanted,
            false => {
                it.id.to_string().starts_with(wanted)
                    || it.id.lineage.to_string().starts_with(wanted)
            }
        };
        let selected: Vec<_> = histories.iter().filter(is_wanted).cloned().collect();
        if selected.is_empty() {
            let names: BTreeSet<_> = histories.iter().map(History::name).collect();
            return Err(Failure::usage(format!(
                "the store has no cluster or lineage {wanted}; its names are {names:?}, and `quorate backups list` shows the IDs"
            )));
        }
        Ok(selected)
    }

    /// Refuses a choice that only a store offers.
    pub(super) fn refuse_cluster(&self) -> anyhow::Result<()> {
        match self.cluster {
            Some(_) => Err(Failure::usage("--cluster applies only to a continuous backup")),
            None => Ok(()),
        }
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct PointArguments {
    /// Use the state as of this time, log entry number or position. Examples of times are 2026-12-31T18:00:00Z, '18:00
    /// +01:00' and '10 minutes ago'. A time without a zone is UTC. A position includes its whole entry, so 78.3 means
    /// the end of entry 78. The default is the newest entry.
    #[arg(long, value_name = "TIME|POSITION", value_parser = point, allow_hyphen_values = true)]
    at: Option<Point>,
    /// Use the state just before the command at this position. `quorate backups removals` prints the position of each
    /// removal.
    #[arg(long, value_name = "POSITION", conflicts_with = "at")]
    before: Option<Position>,
}

impl PointArguments {
    pub(super) fn point(&self) -> Point {
        self.before.map(|it| Point::Before(it.index)).or(self.at).unwrap_or(Point::Newest)
    }
}

fn point(text: &str) -> Result<Point, String> {
    match text.parse::<Position>() {
        Ok(Position { index, .. }) => {
            let (entry, clock) = (index.entry(), text.replace('.', ":"));
            if Moment::parse(&clock, Clock::system().wall_ms()).is_some() {
                return Err(format!("write {clock} for the time, or {entry} for the log entry"));
            }
            Ok(Point::Entry(entry))
        }
        Err(_) => time(text)
            .map(Point::Time)
            .map_err(|expected| expected + ", or a position such as 78 or 78.3"),
    }
}

/// Parses a time, and informs the user if its zone was assumed.
pub(super) fn time(text: &str) -> Result<u64, String> {
    let moment = Moment::parse(text, Clock::system().wall_ms());
    let Moment { wall_ms, assumes_utc } = moment.ok_or_else(|| format!("expected {TIMES}"))?;
    if assumes_utc {
        let time = output::time(wall_ms);
        output::note(format!(
            "{text} is read as {time} (UTC); for local time, add an offset such as +01:00"
        ));
    }
    Ok(wall_ms)
}

/// The state of a backup file, or that of a store at a point.
pub(super) fn read(
    path: &Path,
    store: &StoreArguments,
    point: Point,
) -> anyhow::Result<BackupState> {
    let shown = path.display();
    match Source::of(path) {
        Source::DataDirectory => Err(Failure::usage(format!(
            "{shown} is a node's data directory; create a backup of it with `quorate backup {shown} FILE`"
        ))),
        Source::File if point != Point::Newest => Err(Failure::usage(format!(
            "{shown} is not a continuous backup, which --at and --before need; a backup file has only one state"
        ))),
        Source::File => {
            store.refuse_cluster()?;
            read_file(path).with_context(|| format!("{shown} is not a backup that can be restored"))
        }
        Source::Store => {
            let (store, histories) = store.open(path)?;
            let history = choose(&histories, point).map_err(|error| failure(&error))?;
            let read = reader(&store).state_at(history, point);
            let (state, avoided) = read.map_err(|error| failure(&error))?;
            warn_of_avoided(&avoided);
            Ok(state)
        }
    }
}

pub(super) fn warn_of_avoided(avoided: &[ReadError]) {
    for error in avoided {
        output::note(format!("warning: {error}; other objects were used instead"));
    }
}

/// Reads a backup file, plain or gzip; `-` is standard input.
pub(super) fn read_file(path: &Path) -> io::Result<BackupState> {
    let progress = |bytes| output::progress_in_bytes(bytes).with_message("read");
    if path != "-" {
        let file = File::open(path)?;
        let found = file.metadata()?;
        return read_decompressed(
            progress(found.is_file().then_some(found.len())).wrap_read(file),
            BackupState::read,
        );
    }
    if io::stdin().is_terminal() {
        return Err(io::Error::other(
            "standard input is a terminal; pipe a backup into the command",
        ));
    }
    read_decompressed(progress(None).wrap_read(io::stdin().lock()), BackupState::read)
}

/// A reader whose progress bar disappears when it is dropped.
pub(super) fn reader(store: &Store) -> Reader<'_> {
    Reader { store, progress: output::progress_in_bytes(Some(0)).with_message("replayed") }
}

pub(super) fn failure(error: &ReadError) -> anyhow::Error {
    let mut text = error.to_string();
    if error.exit_code() == ExitCode::DAMAGED {
        let first = match error {
            ReadError::MissingEntries { first, .. } => Some(*first),
            ReadError::Store(_) => error.object().map(|name| name.first),
            _ => None,
        };
        let example = first.map(|first| format!(" (--at {})", first.saturating_sub(1)));
        text.push_str(&format!(
            "\nChoose a point before this object{}, or from the next intact snapshot on. `quorate backups verify URL` \
             names all damaged objects, and `quorate backups list URL \
             --snapshots` shows the periods and snapshots.",
            example.unwrap_or_default()
        ));
    }
    Failure::with(error.exit_code(), text)
}
