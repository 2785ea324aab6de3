//! Change the cluster's record of its continuous backup.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::node::backup::BackupRecord;
use crate::outcome::Outcome;
use crate::topic::tree::TopicTree;

/// Change the cluster's record of its continuous backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordBackup {
    /// A leader's report. It has no effect if the cluster remembers another store.
    Uploaded { store: u64, entry: u64, snapshot: u64 },
    /// Makes the leader upload a snapshot.
    WantSnapshot,
    /// Deletes the record, so that the next report may name any store.
    Forget,
    /// The leader does not continue the store.
    Stopped,
}

#[derive(Archive, Serialize)]
struct RecordBackupV1 {
    words: [u64; 4],
}

impl StoredCommand for RecordBackup {
    fn write(&self) -> Packed {
        let words = match *self {
            Self::Uploaded { store, entry, snapshot } => [1, store, entry, snapshot],
            Self::WantSnapshot => [2, 0, 0, 0],
            Self::Forget => [3, 0, 0, 0],
            Self::Stopped => [4, 0, 0, 0],
        };
        pack(1, &RecordBackupV1 { words })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRecordBackupV1 = access(bytes)?;
        match archive.words.map(|word| word.to_native()) {
            [1, store, entry, snapshot] => Ok(Self::Uploaded { store, entry, snapshot }),
            [2, 0, 0, 0] => Ok(Self::WantSnapshot),
            [3, 0, 0, 0] => Ok(Self::Forget),
            [4, 0, 0, 0] => Ok(Self::Stopped),
            _ => Err(CommandError::Malformed),
        }
    }

    fn sample() -> Self {
        Self::Uploaded { store: 7, entry: 9, snapshot: 3 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        match choices.below(4) {
            0 => Self::WantSnapshot,
            1 => Self::Forget,
            store => {
                Self::Uploaded { store: store.into(), entry: choices.byte().into(), snapshot: 1 }
            }
        }
    }
}

impl InternalRules for RecordBackup {
    fn describe(&self, _: &TopicTree) -> String {
        match self {
            Self::Uploaded { entry, .. } => format!("the backup has reached entry {entry}"),
            Self::WantSnapshot => "upload a snapshot to the backup store".to_owned(),
            Self::Stopped => "the backup has stopped".to_owned(),
            Self::Forget => "forget the backup store".to_owned(),
        }
    }
}

impl RecordBackup {
    pub(crate) fn apply(self, configuration: &mut Configuration, context: &Context) -> Decision {
        let known = configuration.backup();
        let next = match self {
            Self::Uploaded { store, .. } if known.is_some_and(|it| it.store != store) => known,
            Self::Uploaded { store, entry, snapshot } => {
                let known = known.unwrap_or_default();
                // The report of a former leader may arrive late.
                let (entry, snapshot) = (known.entry.max(entry), known.snapshot.max(snapshot));
                Some(BackupRecord {
                    store,
                    entry,
                    snapshot,
                    reported_ms: context.wall_time_ms,
                    is_stopped: false,
                    ..known
                })
            }
            Self::WantSnapshot => {
                known.map(|it| BackupRecord { wanted_snapshot: context.index.entry(), ..it })
            }
            Self::Forget => None,
            Self::Stopped => known.map(|it| BackupRecord { is_stopped: true, ..it }),
        };
        configuration.set_backup(next);
        Ok(if next == known { Outcome::Unchanged } else { Outcome::Done })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::Fixture;
    use crate::command::Command;
    use crate::machine::Machine;

    #[test]
    fn another_store_counts_only_after_the_first_is_forgotten() {
        let mut fixture = Fixture::new();
        let uploaded = |store, entry| RecordBackup::Uploaded { store, entry, snapshot: 1 };
        let commands =
            [uploaded(1, 5), uploaded(1, 4), uploaded(2, 9), RecordBackup::Forget, uploaded(2, 3)];
        let records = commands.map(|command| {
            fixture.cluster(Command::RecordBackup(command));
            let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
            restored.configuration().backup().map(|it| (it.store, it.entry))
        });
        assert_eq!(records, [Some((1, 5)), Some((1, 5)), Some((1, 5)), None, Some((2, 3))]);
    }
}
