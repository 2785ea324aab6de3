//! The specifications of topics. Most topics have the same one as a topic shortly before them, and it is parsed only once.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Buf;

use super::body::Body;
use super::error::RestoreError;
use crate::topic::specification::{Specification, TopicType};

/// How many are remembered. Each topic is compared with all of them at worst.
const REMEMBERED_MAX: usize = 16;

/// The specifications that were parsed last, newest first, each with its bytes.
#[derive(Debug, Default)]
pub(super) struct RecentSpecifications(VecDeque<(Box<[u8]>, Arc<Specification>)>);

impl RecentSpecifications {
    /// Reads a topic's type and properties.
    pub(super) fn read(&mut self, body: &mut Body) -> Result<Arc<Specification>, RestoreError> {
        // The encoding states all its lengths, so the bytes of one specification are never the beginning of another.
        let known = self.0.iter().find(|(bytes, _)| body.bytes.starts_with(bytes));
        if let Some((bytes, specification)) = known {
            body.bytes.advance(bytes.len());
            return Ok(Arc::clone(specification));
        }
        let mut bytes = body.bytes.clone();
        let topic_type = TopicType::from_code(body.u8()?).ok_or_else(|| body.illegal("type"))?;
        let parsed = Specification::new(topic_type, body.pairs()?);
        let specification = Arc::new(parsed.map_err(|_| body.illegal("specification"))?);
        bytes.truncate(bytes.len() - body.bytes.len());
        self.0.truncate(REMEMBERED_MAX - 1);
        self.0.push_front((Box::from(&*bytes), Arc::clone(&specification)));
        Ok(specification)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, with};
    use crate::machine::{Machine, invariants};

    #[test]
    fn topics_keep_their_specifications_whether_these_are_remembered_or_not() {
        let mut fixture = Fixture::new();
        // Every other topic has one of more specifications than are remembered.
        for number in 0..4 * REMEMBERED_MAX {
            let policy = format!("when time after {}", 1 + number % (REMEMBERED_MAX + 1));
            let common = [("CONFLATION", "off")];
            let topic_type = [TopicType::String, TopicType::Json][number % 2];
            fixture.add(&format!("t/{number:02}/a"), with(topic_type, &common));
            let rare = [("CONFLATION", "off"), ("REMOVAL", policy.as_str())];
            fixture.add(&format!("t/{number:02}/b"), with(topic_type, &rare));
        }
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert_eq!(invariants::check(&restored), Ok(()));
        assert!(restored.topics().iter().eq(fixture.machine.topics().iter()));
    }
}
