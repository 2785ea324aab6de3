//! The updates that have been read and not acknowledged. After a failure they show where a load has to continue.

use std::collections::BTreeMap;
use std::fmt;

/// The place of an update in the order in which the input is loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ordinal(u64);

/// Reading ends at the first refusal, so this holds little more than the updates in flight.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The line of each update.
    lines: BTreeMap<Ordinal, u64>,
    read: u64,
    last_line: u64,
    /// Whether updates share a line or are not loaded from top to bottom, as in a JSON array or a history.
    is_unordered: bool,
}

/// The first update that was not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) line: u64,
    /// Later updates that were already in flight, and that the cluster has applied.
    pub(crate) loaded_after: u64,
    /// Whether the lines above `line` have all been loaded.
    is_resumable: bool,
}

impl Backlog {
    /// Adds the next update of the input.
    pub(super) fn push(&mut self, line: u64) -> Ordinal {
        let ordinal = Ordinal(self.read);
        self.read += 1;
        self.is_unordered |= line <= self.last_line;
        self.last_line = line;
        self.lines.insert(ordinal, line);
        ordinal
    }

    pub(super) fn acknowledge(&mut self, ordinal: Ordinal) {
        self.lines.remove(&ordinal);
    }

    /// None if every update that was read has been acknowledged.
    pub(super) fn gap(&self) -> Option<Gap> {
        let (&Ordinal(first), &line) = self.lines.first_key_value()?;
        let loaded_after = self.read - first - self.lines.len() as u64;
        Some(Gap { line, loaded_after, is_resumable: !self.is_unordered })
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, loaded_after, is_resumable } = *self;
        write!(formatter, "the load is incomplete from line {line}")?;
        match loaded_after {
            0 => {}
            1 => formatter.write_str(", although 1 later update was loaded")?,
            count => write!(formatter, ", although {count} later updates were loaded")?,
        }
        formatter.write_str("; after you fix the cause, load the whole input again")?;
        if is_resumable {
            write!(formatter, ", or continue at line {line}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(lines: &[u64], acknowledged: &[usize]) -> Option<String> {
        let mut backlog = Backlog::default();
        let ordinals: Vec<Ordinal> = lines.iter().map(|line| backlog.push(*line)).collect();
        for place in acknowledged {
            backlog.acknowledge(ordinals[*place]);
        }
        backlog.gap().map(|gap| gap.to_string())
    }

    #[test]
    fn a_gap_has_its_first_line_and_counts_what_was_loaded_after_it() {
        assert_eq!(gap(&[1, 2], &[1, 0]), None);
        assert_eq!(
            gap(&[1, 3, 4, 5, 6, 7], &[0, 4, 2]).unwrap(),
            "the load is incomplete from line 3, although 2 later updates were loaded; after you fix the cause, \
             load the whole input again, or continue at line 3"
        );
    }

    #[test]
    fn an_input_that_is_not_loaded_line_by_line_has_to_be_repeated() {
        for lines in [[3, 2, 1], [2, 2, 2]] {
            assert_eq!(
                gap(&lines, &[0]).unwrap(),
                "the load is incomplete from line 2; after you fix the cause, load the whole input again"
            );
        }
    }
}
