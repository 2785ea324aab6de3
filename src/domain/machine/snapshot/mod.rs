//! A machine as records, and back.
//!
//! ```text
//! record     = version u8 · item*
//! item       = kind u8 · length u32 · body        kinds and bodies: see `kind.rs`
//! text       = length u32 · bytes        texts = count u32 · text*        pairs = count u32 · (text · text)*
//! ```
//!
//! All integers are little-endian. The order is fixed (kinds rise but for the items of a session, the events of a topic and the end,
//! topics by path, sessions, removals and wills by identifier, locks by name), so equal machines make equal records. A record is at most
//! [`SNAPSHOT_RECORD_BYTES`] long, unless one item alone is longer. Reading allocates by the bytes
//! that are there, never by a number that they claim, and ends with the state hash recomputed.

mod kind;
mod read;
mod write;

pub use read::RestoreError;

use bytes::Bytes;

use super::Machine;
use crate::limits::SNAPSHOT_RECORD_BYTES;

/// The version that is written, at every feature level. Version 1 ends with a different state hash, in which digests of
/// selections cover their full text. Version 2 has only the names of the members, version 3 no locks, version 4 no
/// removal policies and wills, version 5 no feature levels
/// and headers, version 6 no selections by others, version 7 no security store but for passwords, version 8 no handlers
/// and topic views. Version 9 has feature levels up to 7.
///
/// A reader checks the version and the feature level before anything else. A later level can therefore add items without
/// a new version, as long as the head keeps the level in its place.
const VERSION: u8 = 10;
/// The oldest that can be read.
const VERSION_OLDEST: u8 = 1;

/// Added to the number of a policy's conditions if its author follows them.
const WITH_AUTHOR: u8 = 128;

impl Machine {
    /// The records that rebuild this machine, made one by one as they are asked for. To write them
    /// in the background, iterate over a clone.
    pub fn to_records(&self) -> impl Iterator<Item = Bytes> {
        write::Records::new(self, SNAPSHOT_RECORD_BYTES)
    }

    /// The machine of these records.
    ///
    /// # Errors
    /// [`RestoreError`] names what is wrong; the recomputed state hash must be the one at the end.
    pub fn from_records(records: impl IntoIterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let mut reader = read::Reader::default();
        for record in records {
            reader.record(record)?;
        }
        reader.finish()
    }
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};

    use super::*;
    use crate::apply::fixture::{Fixture, ONE, assert_snapshot, with};
    use crate::command::archive::StoredCommand;
    use crate::command::{Command, SetWill, Subscribe};
    use crate::machine::{fuzzing, invariants};
    use crate::node::feature_level::FeatureLevel;
    use crate::topic::specification::TopicType;
    use crate::topic::tree::removals::RemovalRecord;

    fn whole(machine: &Machine) -> Vec<u8> {
        machine.to_records().flat_map(|record| record.to_vec()).collect()
    }

    #[test]
    fn errors_have_names() {
        let records = |items: &[(u8, &[u8])]| {
            let mut record = BytesMut::new();
            record.put_u8(VERSION);
            for (kind, body) in items {
                record.put_u8(*kind);
                record.put_u32_le(body.len() as u32);
                record.put_slice(body);
            }
            [record.freeze()]
        };
        // Its last byte is a feature level, which begin with 1.
        let mut head = [0; 42];
        head[41] = 1;
        let read = |items: &[(u8, &[u8])]| Machine::from_records(records(items)).unwrap_err();
        assert_eq!(
            Machine::from_records([Bytes::from_static(&[11])]).unwrap_err(),
            RestoreError::Version { version: 11 }
        );
        assert_eq!(
            Machine::from_records([Bytes::from_static(&[1, 1, 0])]).unwrap_err(),
            RestoreError::Length { kind: 1 }
        );
        // A length that is claimed and not there allocates nothing.
        assert_eq!(
            Machine::from_records([Bytes::from_static(&[1, 1, 255, 255, 255, 255])]).unwrap_err(),
            RestoreError::Length { kind: 1 }
        );
        assert_eq!(read(&[]), RestoreError::NoEnd);
        assert_eq!(read(&[(kind::HEAD, &head)]), RestoreError::NoEnd);
        assert_eq!(read(&[(kind::HEAD, &head[1..])]), RestoreError::Length { kind: 1 });
        assert_eq!(
            read(&[(kind::HEAD, &head), (kind::HEAD, &head)]),
            RestoreError::Kind { kind: 1, after: 1 }
        );
        assert_eq!(read(&[(kind::END, &[0; 32])]), RestoreError::Kind { kind: 11, after: 0 });
        assert_eq!(
            read(&[(kind::HEAD, &head), (kind::ANSWER, &[])]),
            RestoreError::Kind { kind: 10, after: 1 }
        );
        assert_eq!(
            read(&[(kind::HEAD, &head), (kind::VIEWS, &[1; 16]), (200, &[0; 32])]),
            RestoreError::Kind { kind: 200, after: 25 }
        );
        let run = [1; 17];
        assert_eq!(
            read(&[(kind::HEAD, &head), (kind::RUN, &run), (kind::RUN, &run)]),
            RestoreError::Double { kind: 4 }
        );
        assert_eq!(
            read(&[(kind::HEAD, &head), (kind::TOPIC, &[0; 26])]),
            RestoreError::Illegal { kind: 6, field: "type" }
        );
        let mut end = [0; 32];
        assert!(matches!(
            read(&[(kind::HEAD, &head), (kind::END, &end)]),
            RestoreError::Hash { expected: 0, .. }
        ));
        end[0] = 5;
        assert_eq!(
            read(&[(kind::HEAD, &head), (kind::END, &end)]),
            RestoreError::Count { what: "topics", expected: 5, found: 0 }
        );
    }

    #[test]
    fn a_later_level_is_recognised_before_anything_else_is_decoded() {
        let level = FeatureLevel(FeatureLevel::NEWEST.0 + 1);
        // The head has an unknown flag and a further field, and an unknown item follows it.
        let mut record = vec![VERSION, kind::HEAD, 50, 0, 0, 0];
        record.extend([0xff; 41].into_iter().chain([level.0]).chain([0xff; 8]));
        record.extend([200, 0, 0, 0, 0]);
        let error = Machine::from_records([Bytes::from(record)]).unwrap_err();
        assert_eq!(error, RestoreError::Level { level });
        assert!(error.is_newer());
        assert!(RestoreError::Version { version: VERSION + 1 }.is_newer());
        assert!(!RestoreError::Version { version: 0 }.is_newer());
    }

    #[test]
    fn a_state_of_any_level_comes_back_from_the_current_version() {
        for level in (FeatureLevel::OLDEST.0..=FeatureLevel::NEWEST.0).map(FeatureLevel) {
            let mut fixture = Fixture::of_level(level);
            for command in fuzzing::every_command() {
                fixture.send(ONE, command.clone());
                fixture.cluster(command);
                assert!(fixture.machine.to_records().all(|record| record[0] == VERSION));
                let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
                assert_eq!(restored.hash(), fixture.machine.hash(), "level {level}");
                assert_eq!(restored.configuration().feature_level(), level);
            }
        }
    }

    #[test]
    fn topics_of_messages_and_wills_that_remove_them_keep_their_bytes() {
        let mut fixture = Fixture::of_level(FeatureLevel(6));
        let mut will: SetWill = StoredCommand::sample();
        will.will.as_mut().unwrap().removes_topic = true;
        let mut subscribe: Subscribe = StoredCommand::sample();
        subscribe.wanted.as_mut().unwrap().0 = "?.*".to_owned();
        fixture.send_all(
            ONE,
            [
                Command::AddMessageTopic(StoredCommand::sample()),
                Command::SetWill(will),
                Command::Subscribe(subscribe),
            ],
        );
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert_eq!(invariants::check(&restored), Ok(()));
        let (sessions, principal) = (restored.sessions(), restored.sessions().principal(ONE));
        assert_eq!(restored.topics().of_messages().count_of(principal), 1);
        assert_eq!(sessions.usage_of(principal).unprefixed, 1);
        assert!(sessions.wills().get(ONE).unwrap().will.removes_topic);
        let golden = include_str!("../../../../tests/fixtures/snapshots/v9-message-topics.hex");
        assert_snapshot(&restored, golden);
    }

    #[test]
    fn the_author_of_a_policy_follows_its_conditions() {
        let mut fixture = Fixture::new();
        let policy = "when time after 1 remove '?a//'";
        fixture.add("p", with(TopicType::String, &[("REMOVAL", policy)]));
        let author = b"\x81\0\0\0\0\0\0\0\0\x0b\0\0\0principal 1\x01\0\0\0\x06\0\0\0client";
        let bytes = whole(&fixture.machine);
        assert!(bytes.windows(author.len()).any(|part| part == author));
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert!(restored.to_records().eq(fixture.machine.to_records()));
        // It counts in the hash.
        let mut other = restored.clone();
        let (topic, record) = restored.topics().removals().after(None).next().unwrap();
        let of_nobody = RemovalRecord { author: None, ..record.clone() };
        other.topics.removals_mut().remove(topic);
        assert!(other.topics.removals_mut().insert(topic, of_nobody));
        assert_ne!(other.hash(), restored.hash());
    }
}
