//! Why a continuous backup does not give the requested state.

use std::io;
use std::ops::RangeInclusive;

use super::point::Point;
use crate::archive::error::StoreError;
use crate::archive::listing::History;
use crate::archive::name::{HistoryId, ObjectName};
use quorate_domain::command::entry::PayloadError;
use quorate_runtime::clock::wall_time_text;
use quorate_runtime::supervisor::ExitCode;

/// Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the object {name} cannot be read: {cause}")]
    Download { name: ObjectName, cause: io::Error },
    #[error("the object {name} is damaged: {cause}")]
    Snapshot { name: ObjectName, cause: io::Error },
    #[error("the object {name} needs a newer version: {cause}")]
    Newer { name: ObjectName, cause: io::Error },
    #[error("the object {name} is damaged: its content does not match its name")]
    Misnamed { name: ObjectName },
    #[error(
        "the object {name} does not continue the log: the checksum chain differs at entry {entry}"
    )]
    Chain { name: ObjectName, entry: u64 },
    #[error("entry {entry} in the object {name} cannot be applied: {cause}")]
    Payload { name: ObjectName, entry: u64, cause: PayloadError },
    #[error(
        "the object {name} has the state hash {recorded:016x} after entry {entry}, but the replay gives \
         {replayed:016x}; use a release that is at least as new as the cluster's"
    )]
    Hash { name: ObjectName, entry: u64, recorded: u64, replayed: u64 },
    #[error(
        "the object {history}/{first:020}-*.entries is missing: entries {first} to {last} were deleted or never \
         uploaded"
    )]
    MissingEntries { history: HistoryId, first: u64, last: u64 },
    #[error(
        "the object {history}/{entry:020}-*.backup is missing: the entries after {entry} have no snapshot"
    )]
    MissingSnapshot { history: HistoryId, entry: u64 },
    #[error(
        "the backup does not contain {point}; these periods can be restored:{}{}",
        periods(histories), nearest_end(*point, histories)
    )]
    Outside { point: Point, histories: Vec<History> },
    #[error(
        "the backup ends before {point}, with entry {entry}: it cannot show whether the cluster has written anything \
         after {}; for the last known state before that point, use `--at {entry}` instead",
        wall_time_text(*until_ms)
    )]
    AfterEnd { point: Point, entry: u64, until_ms: u64 },
    #[error(
        "the store has backups of several clusters or lineages that do not simply succeed each other; choose one \
         with --cluster:{}",
        periods(histories)
    )]
    Ambiguous { histories: Vec<History> },
    #[error(transparent)]
    Clock(#[from] quorate_replication::ClockWentBack),
    #[error(
        "the object {history}/{entry:020}-*.backup is missing: the cluster has uploaded it, and it has not expired"
    )]
    LostSnapshot { history: HistoryId, entry: u64 },
    #[error(
        "the object {history}/status.json is damaged or missing, so the loss of the newest objects cannot be ruled out"
    )]
    Status { history: HistoryId },
}

impl ReadError {
    /// The object that is wrong or has disappeared.
    pub(crate) fn object(&self) -> Option<ObjectName> {
        match self {
            Self::Store(StoreError::Missing { name } | StoreError::Damaged { name, .. })
            | Self::Snapshot { name, .. }
            | Self::Misnamed { name }
            | Self::Chain { name, .. }
            | Self::Payload { name, .. }
            | Self::Hash { name, .. } => Some(*name),
            _ => None,
        }
    }

    /// The entries of the object that is wrong or missing.
    pub(super) fn entries(&self) -> Option<RangeInclusive<u64>> {
        match *self {
            Self::MissingEntries { first, last, .. } => Some(first..=last),
            Self::MissingSnapshot { entry, .. } | Self::LostSnapshot { entry, .. } => {
                Some(entry..=entry)
            }
            Self::Newer { name, .. } => Some(name.first..=name.last),
            _ => self.object().map(|name| name.first..=name.last),
        }
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Outside { .. }
            | Self::AfterEnd { .. }
            | Self::Ambiguous { .. }
            | Self::Clock(_) => ExitCode::USAGE,
            Self::Newer { .. } => ExitCode::WRONG_CLUSTER,
            Self::MissingEntries { .. }
            | Self::MissingSnapshot { .. }
            | Self::LostSnapshot { .. }
            | Self::Status { .. } => ExitCode::DAMAGED,
            _ if self.object().is_some() => ExitCode::DAMAGED,
            _ => ExitCode::FAILED,
        }
    }
}

/// The options for the last state before a time that no period covers.
fn nearest_end(point: Point, histories: &[History]) -> String {
    let Point::Time(ms) = point else { return String::new() };
    let periods =
        histories.iter().flat_map(|it| it.periods().into_iter().map(|period| (it.id, period)));
    let earlier = periods.filter(|(_, period)| period.until_ms < ms);
    earlier.max_by_key(|(_, period)| period.until_ms).map_or_else(String::new, |(id, period)| {
        format!(
            "\nFor the last state before that time, use `--cluster {id} --at {}` instead.",
            period.last
        )
    })
}

/// One indented line for each period.
fn periods(histories: &[History]) -> String {
    let mut text = String::new();
    for history in histories {
        for period in history.periods() {
            let (from, until) = (wall_time_text(period.from_ms), wall_time_text(period.until_ms));
            let (id, first, last) = (history.id, period.first, period.last);
            text.push_str(&format!("\n  {id}  {from} to {until}  entries {first} to {last}"));
            text.push_str(&format!("  named {:?}", history.name()));
            text.extend(history.origin().map(|it| {
                format!(", restored from {:.16}", it.history.escape_debug().to_string())
            }));
        }
    }
    text
}
