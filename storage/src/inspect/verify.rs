//! Finds what is wrong in a node's folder.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::segments::{SegmentDamage, SegmentState};
use super::{InspectError, Inspection, Totals, Tour};
use crate::damage::{Cut, Hole, TornWrite};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::layout;
use crate::recovery::Tail;
use crate::snapshot::{SnapshotError, SnapshotFault, SnapshotReader};

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Nothing is lost, and a start handles it.
    Note,
    /// Acknowledged data may be missing: the node starts, but does not vote until that is resolved.
    Doubt,
    /// Durable data is damaged.
    Damage,
}

/// One finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its severity.
    pub severity: Severity,
    /// The file.
    pub path: PathBuf,
    /// The segment's id, in a segment.
    pub segment: Option<u64>,
    /// Offset in the file, bytes.
    pub offset: Option<u64>,
    /// The first affected entry.
    pub index: Option<u64>,
    /// Description for people.
    pub what: String,
}

/// Result of [`verify`].
#[derive(Debug)]
pub struct Verification {
    /// Findings, in the order of files.
    pub findings: Vec<Finding>,
    /// Totals of what was read.
    pub checked: Totals,
    /// Whether a start would fail, unless other nodes can repair the log.
    pub would_refuse: bool,
    /// Whether the reason is a hole in the log, which other nodes can fill.
    pub has_hole: bool,
}

impl Verification {
    /// Whether all findings are notes.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity == Severity::Note)
    }
}

impl Finding {
    fn place(&mut self, segment: u64, offset: u64, index: u64) {
        (self.segment, self.offset, self.index) = (Some(segment), Some(offset), Some(index));
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.path.display())?;
        let places = [("segment", self.segment), ("offset", self.offset), ("index", self.index)];
        for (name, number) in places {
            if let Some(number) = number {
                write!(formatter, ", {name} {number}")?;
            }
        }
        write!(formatter, ": {}", self.what)
    }
}

/// Reads everything in a node's folder, and reports what is wrong. Changes nothing.
///
/// # Errors
/// [`InspectError`] when the folder is not a node's, or cannot be read.
pub fn verify(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Verification, InspectError> {
    let Tour { inspection, overlay } = Tour::make(disk, dir)?;
    let mut findings = Findings(Vec::new());
    findings.of_opening(&inspection);
    findings.of_segments(&inspection);
    findings.of_snapshots(&inspection, &**disk)?;
    for path in &inspection.leftovers {
        findings.add(Severity::Note, path, "not part of the state: unfinished, or quarantined");
    }
    let log_dir = layout::log_dir(dir);
    let copies = [(dir, "identity.a"), (dir, "identity.b")]
        .into_iter()
        .chain(["standing.a", "standing.b", "hard-state"].map(|name| (log_dir.as_path(), name)));
    for path in copies.map(|(dir, name)| dir.join(name)) {
        if overlay.has_changed(&path) {
            let what = "a copy is missing, older or damaged; a start repairs it from the other";
            findings.add(Severity::Note, &path, what);
        }
    }
    let mut findings = findings.0;
    findings.sort_by(|a, b| (&a.path, a.offset).cmp(&(&b.path, b.offset)));
    findings.dedup();
    let (checked, would_refuse) = (inspection.totals, inspection.would_refuse());
    Ok(Verification { findings, checked, would_refuse, has_hole: inspection.has_hole() })
}

struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, severity: Severity, path: &Path, what: impl fmt::Display) -> &mut Finding {
        let (path, what) = (path.to_owned(), what.to_string());
        let finding = Finding { severity, path, segment: None, offset: None, index: None, what };
        self.0.push(finding);
        self.0.last_mut().expect("it was just pushed")
    }

    /// Findings of a start.
    fn of_opening(&mut self, inspection: &Inspection) {
        if let Err(error) = &inspection.identity {
            self.of_error(error);
        } else if matches!(inspection.identity, Ok(None)) {
            self.add(Severity::Doubt, &inspection.dir, "there is no identity");
        }
        let log_dir = layout::log_dir(&inspection.dir);
        match &inspection.log {
            None => {
                self.add(Severity::Note, &log_dir, "there is no log");
            }
            Some(Err(error)) => self.of_error(error),
            Some(Ok(log)) => {
                if let Tail::Cut(Cut { from_index, segment, offset, .. }) = log.report.tail {
                    let what = "the end of the log, which is not known to be durable, is damaged; the next start truncates it";
                    self.add(Severity::Doubt, &log_dir, what).place(segment, offset, from_index);
                }
                if let Some(TornWrite { from_index, segment, offset }) = log.report.torn {
                    let what = "the last write lacks a sector, as after a power failure; the next start truncates it";
                    self.add(Severity::Note, &log_dir, what).place(segment, offset, from_index);
                }
                if !log.report.hard_state_proven {
                    let what = "the newest hard state cannot be proven to be the newest";
                    self.add(Severity::Doubt, &log_dir, what);
                }
            }
        }
    }

    fn of_error(&mut self, error: &OpenError) {
        match error {
            OpenError::Hole(Hole { segment, path, offset, index, damage }) => {
                self.add(Severity::Damage, path, damage).place(*segment, *offset, *index);
            }
            OpenError::CopiesDamaged { path }
            | OpenError::OtherCluster { path, .. }
            | OpenError::UnknownFormat { path, .. } => {
                self.add(Severity::Damage, path, error);
            }
            OpenError::Disk(fault) => {
                self.add(Severity::Damage, &fault.path, error);
            }
        }
    }

    /// Findings in single segments that opening did not already report.
    fn of_segments(&mut self, inspection: &Inspection) {
        for segment in &inspection.segments {
            let SegmentState::Damaged(damage) = &segment.state else { continue };
            let SegmentDamage { offset, index, damage, was_durable } = *damage;
            let said = self.0.iter().any(|finding| {
                finding.segment == Some(segment.id) && finding.offset == Some(offset)
            });
            if said {
                continue;
            }
            let severity = if was_durable { Severity::Damage } else { Severity::Doubt };
            self.add(severity, &segment.path, damage).place(segment.id, offset, index);
        }
    }

    fn of_snapshots(
        &mut self,
        inspection: &Inspection,
        disk: &dyn Disk,
    ) -> Result<(), InspectError> {
        for snapshot in &inspection.snapshots {
            let checked =
                SnapshotReader::open(disk, &snapshot.path).and_then(|reader| reader.verify());
            match checked {
                Ok(()) => {}
                Err(error) if error.is_damage() => {
                    let finding = self.add(Severity::Damage, &snapshot.path, &error.fault);
                    finding.index = Some(snapshot.id.index);
                }
                Err(SnapshotError { path, fault: SnapshotFault::Disk(source) })
                    if source.kind() != io::ErrorKind::NotFound =>
                {
                    return Err(InspectError::Disk { path, source });
                }
                // A running node has removed it.
                Err(_) => {}
            }
        }
        Ok(())
    }
}
