//! Names for numbers: identifiers, log indices and event positions.

use std::fmt;
use std::str::FromStr;

/// The property of a session with the identifier that its client has chosen.
pub const CLIENT_ID: &str = "$ClientId";

/// Defines an opaque 64-bit identifier that prints as 16 hex digits.
macro_rules! identifier {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, "{:016x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, concat!(stringify!($name), "({:016x})"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                if text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit()) {
                    if let Ok(value) = u64::from_str_radix(text, 16) {
                        return Ok(Self(value));
                    }
                }
                Err(IdError { text: text.to_owned() })
            }
        }
    };
}

identifier! {
    /// Identifies a session for its whole lifetime, whichever node serves it. Zero represents the cluster itself.
    SessionId
}
identifier! {
    /// Identifies a topic from its addition to its removal. A topic that is added again gets a new identifier.
    TopicId
}
identifier! {
    /// One member's log. Initial members draw 63 random bits; later ones get a log index with the
    /// top bit set.
    NodeId
}
identifier! {
    /// Identifies a cluster. The identifier is chosen at random when the cluster is bootstrapped.
    ClusterId
}
identifier! {
    /// Identifies one unbroken history of a cluster. A restore or an accepted loss of data begins a new lineage.
    Lineage
}
identifier! {
    /// Identifies an update stream. The identifier is the index of the command that opened the stream.
    StreamId
}

/// The bit that marks topics, indices and request numbers of a node's local log. The replicated log never gets as far.
pub const LOCAL: u64 = 1 << 63;

impl TopicId {
    /// Whether the topic is in a node's local log.
    #[must_use]
    pub fn is_local(self) -> bool {
        self.0 & LOCAL != 0
    }
}

impl Lineage {
    /// The number of [parts](Self::part).
    pub const PARTS: u16 = 32;

    /// Which part of a small range of identifiers this lineage uses. Clients may still hold identifiers from the lost end of the
    /// previous lineage.
    #[must_use]
    pub fn part(self) -> u16 {
        (self.0 % u64::from(Self::PARTS)) as u16
    }

    /// The lineage that follows this one, from a random number. Its part is never the first, with which earlier releases began.
    /// It also differs from the part of this lineage, and from the parts of the first 29 `relatives`.
    #[must_use]
    pub fn successor(self, random: u64, relatives: &[Self]) -> Self {
        let avoided = [Self(0), self].into_iter().chain(relatives.iter().copied());
        let avoided: Vec<_> = avoided.take(usize::from(Self::PARTS) - 1).map(Self::part).collect();
        let mut candidates = (0..u64::from(Self::PARTS)).map(|bits| Self(random ^ bits));
        candidates.find(|next| !avoided.contains(&next.part())).unwrap_or(Self(random))
    }
}

impl SessionId {
    /// Represents the cluster itself, as the origin of commands that have no request number from a client.
    pub const CLUSTER: Self = Self(0);
}

/// A text that is no identifier: anything but 16 hex digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an identifier of 16 hex digits")]
pub struct IdError {
    /// What was given.
    pub text: String,
}

/// The location of a command in the log. It consists of the entry's index and the command's offset in that entry.
///
/// It is encoded as `entry << 16 | offset`, so an entry holds at most 65,536 commands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Index(pub u64);

impl Index {
    /// Returns the index of the command at `offset` in entry `entry`.
    #[must_use]
    pub fn new(entry: u64, offset: u16) -> Self {
        Self(entry << 16 | u64::from(offset))
    }

    /// Whether the command is in a node's local log.
    #[must_use]
    pub fn is_local(self) -> bool {
        self.0 & LOCAL != 0
    }

    /// The index of the log entry.
    #[must_use]
    pub const fn entry(self) -> u64 {
        self.0 >> 16
    }

    /// The command's offset in its entry.
    #[must_use]
    pub fn offset(self) -> u16 {
        (self.0 & 0xffff) as u16
    }
}

impl fmt::Display for Index {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.entry(), self.offset())
    }
}

impl fmt::Debug for Index {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Index({self})")
    }
}

/// The location of an event in the log. It consists of the command that caused the event, and the event's number among
/// that command's events.
///
/// A position has the same meaning on every node. It is displayed as `78.3` (for ordinal 0) or `78.3.2`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    /// The command that caused the event.
    pub index: Index,
    /// The event's number among the events of that command, starting at 0.
    pub ordinal: u32,
}

impl Position {
    /// The position before every event.
    pub const START: Self = Self { index: Index(0), ordinal: 0 };

    /// Returns the position after every event of a command. Start there to receive what follows one of your own writes.
    #[must_use]
    pub fn end_of_command(index: Index) -> Self {
        Self { index, ordinal: u32::MAX }
    }

    /// Returns the position after every event of the entries up to and including `entry`.
    #[must_use]
    pub fn end_of_entry(entry: u64) -> Self {
        Self { index: Index::new(entry, u16::MAX), ordinal: u32::MAX }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ordinal {
            0 => write!(formatter, "{}", self.index),
            ordinal => write!(formatter, "{}.{ordinal}", self.index),
        }
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Position({self})")
    }
}

/// A text that is no position: anything but `ENTRY`, `ENTRY.OFFSET` or `ENTRY.OFFSET.ORDINAL`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a position such as 78.3 or 78.3.2")]
pub struct PositionError {
    /// What was given.
    pub text: String,
}

impl FromStr for Position {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let parse = || {
            let mut parts = text.split('.');
            let entry: u64 = parts.next()?.parse().ok()?;
            let offset: u16 = parts.next().map_or(Some(0), |part| part.parse().ok())?;
            let ordinal: u32 = parts.next().map_or(Some(0), |part| part.parse().ok())?;
            (parts.next().is_none() && entry < 1 << 48)
                .then(|| Self { index: Index::new(entry, offset), ordinal })
        };
        parse().ok_or_else(|| PositionError { text: text.to_owned() })
    }
}

/// Who sent a command, and what its host had checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Origin {
    /// The session; [`SessionId::CLUSTER`] for the cluster's own commands and `open session`.
    pub session: SessionId,
    /// The session's epoch as its host knew it.
    pub epoch: u32,
    /// The version of the session's roles that the host checked the command against.
    pub role_version: u32,
    /// Consecutive per session from 1. For the cluster's own commands a correlation number that
    /// the proposing node chose; the machine only echoes it.
    pub request: u64,
    /// The client has every answer below this number, so the ring may drop them.
    pub answered_below: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_print_and_parse() {
        for (text, entry, offset, ordinal) in
            [("78.3", 78, 3, 0), ("78.3.2", 78, 3, 2), ("0.0", 0, 0, 0), ("5.65535", 5, 65_535, 0)]
        {
            let position = Position { index: Index::new(entry, offset), ordinal };
            assert_eq!(position.to_string(), text);
            assert_eq!(text.parse(), Ok(position));
        }
        for text in ["", "a", "1.65536", "1.2.3.4", "281474976710656", "-1", "1."] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }

    #[test]
    fn identifiers_print_and_parse() {
        let id = SessionId(0x00ab_0000_0000_0001);
        assert_eq!(id.to_string(), "00ab000000000001");
        assert_eq!("00ab000000000001".parse(), Ok(id));
        for text in ["", "1", "00ab00000000000g", "+0ab000000000001", "00ab0000000000011"] {
            assert!(text.parse::<SessionId>().is_err(), "{text}");
        }
    }
}
