//! What a collector counts: its definition, and the parsed form that can count.

use bytes::{Buf, BufMut};

use crate::id::Index;
use crate::limits;
use crate::selector::{Selector, SelectorError};
use crate::session::filter::{SessionFilter, SessionFilterError};

/// What a collector counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CollectorDefinition {
    /// Sessions or topics, and how they are grouped.
    pub counted: Counted,
    /// Groups that are counted; what belongs to further ones is left out.
    pub groups_max: u32,
    /// Whether the page `/metrics` of each node has the figures.
    pub is_exported: bool,
}

/// Sessions or topics, and how they are grouped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Counted {
    /// The sessions that are connected to the node.
    Sessions {
        /// Those that this session filter matches.
        filter: String,
        /// One group for each combination of values of these properties; none: one group.
        by: Vec<String>,
        /// A group without sessions is left out. Otherwise it stays, with the figure 0.
        drops_empty: bool,
    },
    /// The replicated topics, which are the same on each node.
    Topics {
        /// Those that this selector matches.
        selector: String,
        /// How they are grouped.
        by: TopicGrouping,
    },
}

/// How topics are grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicGrouping {
    /// One group.
    All,
    Type,
    /// By the topic views that have made them.
    View,
    /// By the first so many parts of their paths, at least one.
    Path(u8),
}

/// Why a collector is not legal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CollectorError {
    /// A name that is empty or too long.
    #[error("the name of a collector has 1 to {} bytes", limits::COLLECTOR_LABEL_BYTES_MAX)]
    Name,
    /// The session filter cannot be parsed.
    #[error("{0}")]
    Filter(SessionFilterError),
    /// The selector cannot be parsed.
    #[error("{0}")]
    Selector(SelectorError),
    /// No group, or too many.
    #[error("a collector counts 1 to {} groups", limits::COLLECTOR_GROUPS_MAX)]
    Groups,
    /// Sessions are grouped by too many properties.
    #[error("sessions are grouped by at most {} properties", limits::COLLECTOR_PROPERTIES_MAX)]
    Properties,
    /// A property whose key makes no label, or the same one as another.
    #[error(
        "the property {key:?} has no legal label: the label is the key without $, with underscores in place of all but \
         letters and digits; it must not be empty, too long, \"collector\" or the label of another property, or begin with \
         two underscores"
    )]
    Label { key: String },
    /// Topics are grouped by no part of their paths.
    #[error("topics are grouped by the first 1 to 255 parts of their paths, not by 0")]
    Parts,
}

/// A collector in the replicated configuration.
#[derive(Debug, Clone)]
pub struct Collector {
    name: String,
    definition: CollectorDefinition,
    pub(super) condition: Condition,
    put: Index,
}

/// The parsed condition.
#[derive(Debug, Clone)]
pub(super) enum Condition {
    Sessions(SessionFilter),
    Topics(Selector),
}

/// The flags of a stored definition.
const EXPORTED: u8 = 1;
const DROPS_EMPTY: u8 = 2;

impl Collector {
    /// A collector that was put by the command `put`.
    ///
    /// # Errors
    /// [`CollectorError`] names the first thing that is not legal.
    pub fn new(
        name: String,
        definition: CollectorDefinition,
        put: Index,
    ) -> Result<Self, CollectorError> {
        if !(1..=limits::COLLECTOR_LABEL_BYTES_MAX).contains(&name.len()) {
            return Err(CollectorError::Name);
        }
        if !(1..=limits::COLLECTOR_GROUPS_MAX).contains(&definition.groups_max) {
            return Err(CollectorError::Groups);
        }
        let condition = match &definition.counted {
            Counted::Sessions { filter, by, .. } => {
                check_labels(by)?;
                let filter = SessionFilter::parse(filter).map_err(CollectorError::Filter)?;
                Condition::Sessions(filter)
            }
            Counted::Topics { by: TopicGrouping::Path(0), .. } => {
                return Err(CollectorError::Parts);
            }
            Counted::Topics { selector, .. } => {
                Condition::Topics(Selector::parse(selector).map_err(CollectorError::Selector)?)
            }
        };
        Ok(Self { name, definition, condition, put })
    }

    /// Its name, which no other collector has.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What it counts.
    #[must_use]
    pub fn definition(&self) -> &CollectorDefinition {
        &self.definition
    }

    /// The command that has put it.
    #[must_use]
    pub fn put(&self) -> Index {
        self.put
    }

    /// The labels of its groups.
    #[must_use]
    pub fn labels(&self) -> Vec<String> {
        match &self.definition.counted {
            Counted::Sessions { by, .. } => by.iter().map(|key| label_of(key)).collect(),
            Counted::Topics { by, .. } => by.label().into_iter().map(str::to_owned).collect(),
        }
    }
}

fn check_labels(keys: &[String]) -> Result<(), CollectorError> {
    if keys.len() > limits::COLLECTOR_PROPERTIES_MAX {
        return Err(CollectorError::Properties);
    }
    let mut labels = vec!["collector".to_owned()];
    for key in keys {
        let label = label_of(key);
        let is_legal = (1..=limits::COLLECTOR_LABEL_BYTES_MAX).contains(&key.len());
        if !is_legal || label.is_empty() || label.starts_with("__") || labels.contains(&label) {
            return Err(CollectorError::Label { key: key.clone() });
        }
        labels.push(label);
    }
    Ok(())
}

/// The label of a property: its key without the dollar sign of fixed ones, and with underscores for everything that
/// a label cannot contain.
fn label_of(key: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let label: String = key.strip_prefix('$').unwrap_or(key).chars().map(plain).collect();
    match label.starts_with(|first: char| first.is_ascii_digit()) {
        true => format!("_{label}"),
        false => label,
    }
}

impl TopicGrouping {
    fn label(self) -> Option<&'static str> {
        match self {
            Self::All => None,
            Self::Type => Some("type"),
            Self::View => Some("view"),
            Self::Path(_) => Some("path"),
        }
    }
}

impl CollectorDefinition {
    /// One sequence of bytes for each definition, for the log, snapshots and the state hash:
    /// `kind u8 (1 sessions, 2 topics) · flags u8 (1 exported, 2 without empty groups) · groups u32 · grouping u8 · count u8 ·
    /// (length u32 · key)* · filter or selector`. Sessions have the grouping 0 and `count` keys; topics have the grouping 0 all,
    /// 1 type, 2 view or 3 path, and `count` parts of a path.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let exported = if self.is_exported { EXPORTED } else { 0 };
        let mut head = |kind: u8, flags: u8, grouping: u8, count: u8| {
            bytes.put_slice(&[kind, exported | flags]);
            bytes.put_u32_le(self.groups_max);
            bytes.put_slice(&[grouping, count]);
        };
        let text = match &self.counted {
            Counted::Sessions { filter, by, drops_empty } => {
                // A definition with more properties is refused before it is stored.
                head(1, if *drops_empty { DROPS_EMPTY } else { 0 }, 0, by.len() as u8);
                for key in by {
                    bytes.put_u32_le(key.len() as u32);
                    bytes.put_slice(key.as_bytes());
                }
                filter
            }
            Counted::Topics { selector, by } => {
                let (grouping, parts) = match by {
                    TopicGrouping::All => (0, 0),
                    TopicGrouping::Type => (1, 0),
                    TopicGrouping::View => (2, 0),
                    TopicGrouping::Path(parts) => (3, *parts),
                };
                head(2, 0, grouping, parts);
                selector
            }
        };
        bytes.put_slice(text.as_bytes());
        bytes
    }

    /// Reads what [`encode`](Self::encode) wrote; none for anything else. Whether the definition is legal is not checked.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let (kind, flags) = (bytes.try_get_u8().ok()?, bytes.try_get_u8().ok()?);
        let groups_max = bytes.try_get_u32_le().ok()?;
        let (grouping, count) = (bytes.try_get_u8().ok()?, bytes.try_get_u8().ok()?);
        let counted = match (kind, grouping, count) {
            (1, 0, count) if flags & !(EXPORTED | DROPS_EMPTY) == 0 => {
                let by = (0..count).map(|_| read_key(bytes)).collect::<Option<_>>()?;
                let (filter, drops_empty) = (read_text(bytes)?, flags & DROPS_EMPTY != 0);
                Counted::Sessions { filter, by, drops_empty }
            }
            (2, grouping, parts) if flags & !EXPORTED == 0 => {
                let by = match (grouping, parts) {
                    (0, 0) => TopicGrouping::All,
                    (1, 0) => TopicGrouping::Type,
                    (2, 0) => TopicGrouping::View,
                    (3, parts) => TopicGrouping::Path(parts),
                    _ => return None,
                };
                Counted::Topics { selector: read_text(bytes)?, by }
            }
            _ => return None,
        };
        Some(Self { counted, groups_max, is_exported: flags & EXPORTED != 0 })
    }
}

fn read_key(bytes: &mut &[u8]) -> Option<String> {
    let length = bytes.try_get_u32_le().ok()? as usize;
    let (mut key, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    read_text(&mut key)
}

/// The text to the end of the bytes.
fn read_text(bytes: &mut &[u8]) -> Option<String> {
    String::from_utf8(std::mem::take(bytes).to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions(filter: &str, by: &[&str]) -> CollectorDefinition {
        let (filter, by) = (filter.to_owned(), by.iter().map(|key| (*key).to_owned()).collect());
        let counted = Counted::Sessions { filter, by, drops_empty: true };
        CollectorDefinition { counted, groups_max: 7, is_exported: true }
    }

    fn topics(selector: &str, by: TopicGrouping) -> CollectorDefinition {
        let counted = Counted::Topics { selector: selector.to_owned(), by };
        CollectorDefinition { counted, groups_max: 1, is_exported: false }
    }

    #[test]
    fn definitions_come_back_and_damaged_ones_are_read_without_panic() {
        for definition in [
            sessions("all", &["$Principal", "Team"]),
            sessions("has Team", &[]),
            topics("?a//", TopicGrouping::All),
            topics(">a", TopicGrouping::Type),
            topics(">a", TopicGrouping::View),
            topics(">a", TopicGrouping::Path(3)),
        ] {
            let bytes = definition.encode();
            assert_eq!(CollectorDefinition::decode(&bytes).as_ref(), Some(&definition));
            for at in 0..bytes.len() {
                let cut = CollectorDefinition::decode(&bytes[..at]);
                assert_ne!(cut.as_ref(), Some(&definition));
                let mut damaged = bytes.clone();
                damaged[at] ^= 0x81;
                assert_ne!(CollectorDefinition::decode(&damaged).as_ref(), Some(&definition));
            }
        }
        let plain = [1, 1, 9, 0, 0, 0, 0, 0, b'a', b'l', b'l'];
        let definition = CollectorDefinition::decode(&plain).unwrap();
        assert_eq!(definition.encode(), plain, "the stored form never changes");
    }
}
