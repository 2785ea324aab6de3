//! `quorate log`: read-only inspection of a node's folder, and the one repair that needs a person's
//! decision.
//!
//! The files of a running node change while they are inspected. So a bad result is checked again,
//! and if it remains, the command reports only that the node is running.

mod diff;
mod explain;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use quorate_storage::MemberLoss;
use quorate_storage::inspect::{
    Finding, InspectError, Inspection, LostPart, SegmentFacts, SegmentState, inspect, real_disk,
    verify,
};
use serde_json::{Value, json};

use crate::offline::accept_damaged_end;
use crate::{AcceptedLoss, Holder, NodeError, accept_loss, clear_doubts, members};
use quorate_runtime::supervisor::ExitCode;

use quorate_cli::failure::Failure;
use quorate_cli::{output, runtime};

/// Most inspections of a running node's directory, and the interval between them.
const ATTEMPTS_MAX: u32 = 8;
const RETRY_AFTER: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Show the node's identity, segments and snapshots, and whether it would start.
    Inspect(Folder),
    /// Check every record and report any damage. The exit code is 73 if the log is damaged.
    Verify(Folder),
    /// Show the log entries that affected one topic or session.
    Explain(explain::Explain),
    /// Find the first entry at which the logs of two nodes differ. The exit code is 1 if they differ.
    Diff(diff::Diff),
    /// Continue without the damaged entries of a log that no other node can repair.
    ///
    /// A cluster member repairs its log from the other nodes at startup. It needs this command only if no running member
    /// can do that, and no leader can be elected without its vote.
    Repair(Repair),
}

#[derive(Debug, clap::Args)]
struct Repair {
    /// The node's data directory. The node must be stopped.
    dir: PathBuf,
    /// Confirm that damaged entries may be discarded. The damaged files are kept in `quarantine` directories. On a
    /// single node, a new lineage begins.
    #[arg(long, required_unless_present = "dry_run")]
    accept_loss: bool,
    /// Only report what would be lost.
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Folder {
    /// The node's data directory.
    dir: PathBuf,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        Subcommands::Inspect(folder) => {
            let inspecting = || inspect(&real_disk(), &folder.dir);
            let inspection = steady(&folder.dir, inspecting, |found| !found.is_sound())?;
            if folder.json {
                output::json(&inspection_json(&inspection));
            } else {
                output::lines(&inspection_text(&inspection));
            }
            Ok(if inspection.would_refuse() { ExitCode::DAMAGED } else { ExitCode::DONE })
        }
        Subcommands::Verify(folder) => {
            let inspecting = || verify(&real_disk(), &folder.dir);
            let verification = steady(&folder.dir, inspecting, |found| !found.is_sound())?;
            let is_repaired = verification.has_hole && has_peers(&folder.dir);
            if folder.json {
                let findings: Vec<Value> = verification.findings.iter().map(finding_json).collect();
                let refuses = verification.would_refuse && !is_repaired;
                output::json(&json!({
                    "findings": findings, "would_refuse": refuses, "would_repair": is_repaired,
                }));
            } else {
                for finding in &verification.findings {
                    output::line(finding.to_string());
                }
                output::line(match verification.findings.len() {
                    0 => "nothing is wrong".to_owned(),
                    count => format!("{count} findings"),
                });
            }
            if verification.would_refuse && !folder.json {
                output::line(advice(&folder.dir));
            }
            Ok(if verification.would_refuse { ExitCode::DAMAGED } else { ExitCode::DONE })
        }
        Subcommands::Explain(arguments) => explain::run(&arguments),
        Subcommands::Diff(arguments) => diff::run(&arguments),
        Subcommands::Repair(arguments) => repair(&arguments),
    }
}

/// Inspects a directory. A result that `is_wrong` is checked again if the node is running: a file
/// may be half written.
fn steady<T>(
    dir: &Path,
    inspecting: impl Fn() -> Result<T, InspectError>,
    is_wrong: impl Fn(&T) -> bool,
) -> anyhow::Result<T> {
    let mut attempts = 0;
    loop {
        let before = Holder::of(dir);
        let found = inspecting();
        let holder = before.or_else(|| Holder::of(dir));
        attempts += 1;
        match (found, holder) {
            (Ok(found), holder) if holder.is_none() || !is_wrong(&found) => return Ok(found),
            (Err(error @ InspectError::NotANode { .. }), _) => {
                let text = format!(
                    "{error}; specify the data directory of one node, such as quorate-dev/n1"
                );
                return Err(Failure::usage(text));
            }
            (Err(error), None) => {
                return Err(Failure::with(ExitCode::FAILED, whole_text(&error)));
            }
            (_, Some(holder)) if attempts == ATTEMPTS_MAX => {
                let text = format!(
                    "{} is in use by {holder}, and its files change during the inspection; stop the \
                     node to check them",
                    dir.display()
                );
                return Err(Failure::with(ExitCode::FAILED, text));
            }
            _ => std::thread::sleep(RETRY_AFTER),
        }
    }
}

fn has_peers(dir: &Path) -> bool {
    members(dir).is_some_and(|members| members > 1)
}

/// Advice for a damaged log.
fn advice(dir: &Path) -> String {
    if has_peers(dir) {
        return "start the node: it repairs its log from the other nodes of its cluster".to_owned();
    }
    format!(
        "`quorate log repair --accept-loss {}` discards the damaged entries (--dry-run shows which)",
        dir.display()
    )
}

fn repair(arguments: &Repair) -> anyhow::Result<ExitCode> {
    let Repair { dir, accept_loss: _, dry_run, json } = arguments;
    if !dir.is_dir() {
        return Err(Failure::usage(format!("{} is not a directory", dir.display())));
    }
    let failed = |error: NodeError| Failure::with(error.exit_code(), whole_text(&error));
    let has_doubts = runtime::block_on(clear_doubts(dir, *dry_run))?.map_err(failed)?;
    if has_doubts {
        match json {
            true => output::json(
                &json!({ "damaged": false, "dry_run": dry_run, "doubts_cleared": !dry_run }),
            ),
            false if *dry_run => output::line(
                "the end of the log or the newest vote is damaged; nothing was changed (--dry-run)",
            ),
            false => output::line(
                "the end of the log or the newest vote was damaged; what was never acknowledged is discarded",
            ),
        }
        return Ok(ExitCode::DONE);
    }
    if let Some(loss) = runtime::block_on(accept_damaged_end(dir, *dry_run))?.map_err(failed)? {
        let (from, what, next) = match loss {
            MemberLoss::Nothing => (
                None,
                "no write is lost, but history that a snapshot covers may no longer be readable on this node".to_owned(),
                "start the node: it votes as usual",
            ),
            MemberLoss::From(from) => (
                Some(from),
                format!("any entries from {from} on are lost unless another member has them"),
                "start the node: it votes without them if a quorum needs it",
            ),
        };
        let outcome = if *dry_run { "nothing was changed (--dry-run)" } else { next };
        match json {
            true => {
                output::json(&json!({ "damaged": true, "dry_run": dry_run, "doubtful_from": from }))
            }
            false => output::line(format!("the log is damaged; {what}\n{outcome}")),
        }
        return Ok(ExitCode::DONE);
    }
    let accepted = runtime::block_on(accept_loss(dir, *dry_run))?.map_err(failed)?;
    match (&accepted, *json) {
        (_, true) => output::json(&loss_json(accepted.as_ref(), *dry_run)),
        (None, false) => output::line("the log is not damaged; nothing was changed"),
        (Some(accepted), false) => output::lines(&loss_text(accepted, *dry_run)),
    }
    Ok(ExitCode::DONE)
}

/// An error and its causes in one line.
fn whole_text(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

fn loss_text(accepted: &AcceptedLoss, dry_run: bool) -> String {
    let AcceptedLoss { lineage, snapshot, loss } = accepted;
    let mut text = String::new();
    for part in &loss.parts {
        text.push_str(&format!("{}\n", part.hole));
        let LostPart { lost, unreadable, .. } = part;
        match lost.end.saturating_sub(lost.start) {
            0 => text.push_str("  no entry is lost: a snapshot contains their effect\n"),
            count => text.push_str(&format!(
                "  lost: entries {} to {} ({count}), including acknowledged ones\n",
                lost.start,
                lost.end - 1
            )),
        }
        if !unreadable.is_empty() {
            text.push_str(&format!(
                "  history of entries {} to {} can no longer be read\n",
                unreadable.start,
                unreadable.end - 1
            ));
        }
    }
    if loss.parts.is_empty() {
        text.push_str("no entry is lost: only marks were damaged\n");
    }
    if loss.kept.is_empty() {
        text.push_str(&format!("kept: no entries; the next is {}\n", loss.kept.start));
    } else {
        let last = loss.kept.end - 1;
        text.push_str(&format!("kept: entries {} to {last}\n", loss.kept.start));
    }
    if loss.parts.iter().any(|part| !part.lost.is_empty()) {
        text.push_str("the node continues from their state with much higher entry numbers, and without their history\n\
             a continuous backup may still have the lost entries; otherwise repeat recent revocations and password changes\n");
    }
    if let Some(index) = snapshot {
        text.push_str(&format!("the state begins from the snapshot at entry {index}\n"));
    }
    for path in &loss.quarantined {
        text.push_str(&format!("quarantined: {}\n", path.display()));
    }
    text.push_str(&if dry_run {
        "nothing was changed (--dry-run); without it a new lineage begins\n".to_owned()
    } else {
        format!("lineage {lineage} begins; positions of the old one are answered with a reset\n")
    });
    text
}

fn loss_json(accepted: Option<&AcceptedLoss>, dry_run: bool) -> Value {
    let range = |range: &std::ops::Range<u64>| json!({ "from": range.start, "end": range.end });
    let Some(AcceptedLoss { lineage, snapshot, loss }) = accepted else {
        return json!({ "damaged": false, "dry_run": dry_run });
    };
    let parts: Vec<Value> = loss
        .parts
        .iter()
        .map(|part| {
            json!({
                "segment": part.hole.segment,
                "path": part.hole.path.display().to_string(),
                "offset": part.hole.offset,
                "index": part.hole.index,
                "damage": part.hole.damage.to_string(),
                "lost": range(&part.lost),
                "unreadable": range(&part.unreadable),
            })
        })
        .collect();
    let quarantined: Vec<String> =
        loss.quarantined.iter().map(|path| path.display().to_string()).collect();
    json!({
        "damaged": true,
        "dry_run": dry_run,
        "lineage": (!dry_run).then(|| lineage.to_string()),
        "snapshot": snapshot,
        "parts": parts,
        "kept": range(&loss.kept),
        "quarantined": quarantined,
    })
}

fn inspection_json(inspection: &Inspection) -> Value {
    let identity = match &inspection.identity {
        Ok(Some(identity)) => json!({
            "cluster_id": hex(identity.cluster_id),
            "lineage": hex(identity.lineage),
            "node_id": hex(identity.node_id),
            "incarnation": identity.incarnation,
        }),
        Ok(None) => Value::Null,
        Err(error) => json!({ "error": error.to_string() }),
    };
    let log = inspection.log.as_ref().map(|log| match log {
        Ok(log) => json!({
            "first_index": log.first_index,
            "next_index": log.next_index,
            "last_term": log.last_term,
            "chain": log.chain.map(hex),
            "tail": format!("{:?}", log.report.tail),
            "hard_state_proven": log.report.hard_state_proven,
        }),
        Err(error) => json!({ "error": error.to_string() }),
    });
    let segments: Vec<Value> = inspection.segments.iter().map(segment_json).collect();
    let snapshots: Vec<Value> = inspection
        .snapshots
        .iter()
        .map(|snapshot| {
            let path = snapshot.path.display().to_string();
            json!({"path": path, "index": snapshot.id.index, "bytes": snapshot.bytes,
                   "error": snapshot.content.as_ref().err().map(ToString::to_string)})
        })
        .collect();
    json!({
        "identity": identity, "log": log, "segments": segments, "snapshots": snapshots,
        "totals": {
            "log_bytes": inspection.totals.log_bytes, "records": inspection.totals.records,
            "entries": inspection.totals.entries,
            "snapshot_bytes": inspection.totals.snapshot_bytes,
            "index_bytes": inspection.totals.index_bytes,
        },
    })
}

fn segment_json(segment: &SegmentFacts) -> Value {
    json!({
        "segment": segment.id,
        "state": state_word(&segment.state),
        "first_index": segment.header.map(|header| header.first_index),
        "next_index": segment.next_index,
        "file_bytes": segment.file_bytes,
        "written_bytes": segment.written_bytes,
        "records": segment.records,
        "entries": segment.entries,
    })
}

fn inspection_text(inspection: &Inspection) -> String {
    let mut text = match &inspection.identity {
        Ok(Some(identity)) => format!(
            "node {}  cluster {}  lineage {}  incarnation {}\n",
            hex(identity.node_id),
            hex(identity.cluster_id),
            hex(identity.lineage),
            identity.incarnation
        ),
        Ok(None) => "no identity\n".to_owned(),
        Err(error) => format!("identity: {error}\n"),
    };
    match &inspection.log {
        None => text.push_str("no log\n"),
        Some(Err(error)) => {
            let is_repaired = inspection.has_hole() && has_peers(&inspection.dir);
            let what = if is_repaired { "damaged" } else { "a start would refuse" };
            text.push_str(&format!("{what}: {error}\n"));
            text.push_str(&format!("{}\n", advice(&inspection.dir)));
        }
        Some(Ok(log)) => text.push_str(&format!(
            "entries {} to {}  last term {}  chain {}  tail {:?}\n",
            log.first_index,
            log.next_index.saturating_sub(1),
            log.last_term.map_or_else(|| "-".to_owned(), |term| term.to_string()),
            log.chain.map_or_else(|| "-".to_owned(), hex),
            log.report.tail
        )),
    }
    let heads = ["segment", "state", "from", "to", "entries", "records", "bytes"];
    let rows: Vec<Vec<String>> = inspection
        .segments
        .iter()
        .map(|segment| {
            vec![
                segment.id.to_string(),
                state_word(&segment.state).to_owned(),
                segment
                    .header
                    .map_or_else(|| "-".to_owned(), |header| header.first_index.to_string()),
                segment.next_index.saturating_sub(1).to_string(),
                segment.entries.to_string(),
                segment.records.to_string(),
                segment.written_bytes.to_string(),
            ]
        })
        .collect();
    text.push_str(&output::table(&heads, &rows));
    for snapshot in &inspection.snapshots {
        let state = match &snapshot.content {
            Ok(_) => "readable".to_owned(),
            Err(error) => error.to_string(),
        };
        text.push_str(&format!(
            "snapshot at {}  {} bytes  {state}\n",
            snapshot.id.index, snapshot.bytes
        ));
    }
    text
}

fn state_word(state: &SegmentState) -> &'static str {
    match state {
        SegmentState::Sealed => "sealed",
        SegmentState::Active => "active",
        SegmentState::Damaged(_) => "damaged",
    }
}

fn finding_json(finding: &Finding) -> Value {
    json!({
        "severity": format!("{:?}", finding.severity).to_lowercase(),
        "path": finding.path.display().to_string(),
        "segment": finding.segment,
        "offset": finding.offset,
        "index": finding.index,
        "what": finding.what,
    })
}

fn hex(number: u64) -> String {
    format!("{number:016x}")
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn of_a_running_node_only_a_lasting_result_is_reported_and_never_as_damage() {
        let dir = tempfile::tempdir().unwrap();
        let lock = File::create(dir.path().join("lock")).unwrap();
        lock.lock().unwrap();
        fs::write(dir.path().join("pid"), "77\n").unwrap();
        let attempts = Cell::new(0);
        let inspecting = || {
            attempts.set(attempts.get() + 1);
            Ok(attempts.get())
        };
        assert_eq!(steady(dir.path(), inspecting, |number| *number < 3).unwrap(), 3);
        let error = steady(dir.path(), || Ok(()), |()| true).unwrap_err().to_string();
        assert!(error.contains("is in use by process 77"), "{error}");
        drop(lock);
        steady(dir.path(), || Ok(()), |()| true).unwrap();
    }
}
