//! `quorate backups`: lists and verifies continuous backups, and finds removals in them.

use std::io;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::{Value, json};

use super::source::{self, Source, StoreArguments, failure, reader};
use crate::Backup;
use crate::archive::reading::{ReadError, Removal, Removals, Verified};
use crate::archive::{History, HistoryId, Period};
use quorate_cli::failure::Failure;
use quorate_cli::output::{self, HumanBytes};
use quorate_domain::selector::Selector;
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// List the periods that can be restored, and the gaps between them.
    List(List),
    /// Read every object, replay the log, and compare the state hashes. The exit code is 73 if an object is damaged or
    /// missing.
    Verify(Verify),
    /// List the commands that removed topics, with the position to pass to --before.
    Removals(Search),
}

#[derive(Debug, clap::Args)]
struct List {
    /// The directory or URL of a continuous backup.
    url: PathBuf,
    /// Also list each snapshot.
    #[arg(long)]
    snapshots: bool,
    #[command(flatten)]
    store: StoreArguments,
    /// Print a JSON object for each row.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Verify {
    /// The directory or URL of a continuous backup, a backup file, or - for standard input.
    backup: PathBuf,
    /// Check only the objects that are needed to restore to this time or a later time. Give a time such as
    /// 2026-12-31T18:00:00Z, or an age such as 1d.
    #[arg(long, value_name = "TIME", value_parser = source::time, allow_hyphen_values = true)]
    since: Option<u64>,
    #[command(flatten)]
    store: StoreArguments,
    /// Print a JSON object for each cluster.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Search {
    /// The directory or URL of a continuous backup.
    url: PathBuf,
    /// Count only the topics that match this selector.
    #[arg(default_value = "?.*//")]
    selector: String,
    /// How far back to search, such as 7d or 2026-12-31T18:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = source::time, default_value = "1d", allow_hyphen_values = true)]
    since: u64,
    /// Print at most this many removals, keeping the latest.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    store: StoreArguments,
    /// Print a JSON object for each removal.
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    match &arguments.command {
        Subcommands::List(arguments) => list(arguments),
        Subcommands::Verify(arguments) => verify(arguments),
        Subcommands::Removals(arguments) => removals(arguments),
    }
}

fn list(arguments: &List) -> anyhow::Result<ExitCode> {
    let (_, histories) = arguments.store.open(&arguments.url)?;
    let mut rows = Vec::new();
    for history in &histories {
        let (cluster, lineage) = (history.id.cluster.to_string(), history.id.lineage.to_string());
        if history.snapshots.is_empty() {
            output::note(format!(
                "warning: {} has no snapshot, and cannot be restored",
                history.id
            ));
        }
        for (kind, period, bytes) in parts(history, arguments.snapshots) {
            let Period { first, last, from_ms, until_ms } = period;
            let (from, until) = (output::time(from_ms), output::time(until_ms));
            if arguments.json {
                output::json(&json!({
                    "cluster": cluster, "lineage": lineage, "kind": kind, "from": from, "until": until,
                    "first_entry": first, "last_entry": last, "bytes": bytes, "name": history.name(),
                    "origin": history.origin(),
                }));
            } else {
                let (entries, size) = (format!("{first}-{last}"), HumanBytes(bytes).to_string());
                rows.push(vec![
                    cluster.clone(),
                    lineage.clone(),
                    kind.to_owned(),
                    from,
                    until,
                    entries,
                    size,
                    output::visible(history.name()).into_owned(),
                    history.origin().map_or_else(
                        || "-".to_owned(),
                        |it| format!("{:.16}", output::visible(&it.history)),
                    ),
                ]);
            }
        }
    }
    if !arguments.json {
        output::lines(&output::table(
            &["cluster", "lineage", "kind", "from", "until", "entries", "size", "name", "origin"],
            &rows,
        ));
    }
    Ok(ExitCode::DONE)
}

/// The periods, gaps and snapshots of a history in the order of the log, each with the bytes of its objects.
fn parts(history: &History, with_snapshots: bool) -> Vec<(&'static str, Period, u64)> {
    let sized = |kind, period: Period| {
        let objects = history.snapshots.iter().chain(&history.entries);
        let objects = objects.filter(|it| (period.first..=period.last).contains(&it.name.last));
        (kind, period, objects.map(|object| object.bytes).sum())
    };
    let mut parts: Vec<_> =
        history.periods().into_iter().map(|it| sized("restorable", it)).collect();
    parts.extend(history.gaps().into_iter().map(|gap| sized("gap", gap)));
    for snapshot in history.snapshots.iter().filter(|_| with_snapshots) {
        let (last, ms) = (snapshot.name.last, snapshot.name.latest_ms);
        parts.push((
            "snapshot",
            Period { first: last, last, from_ms: ms, until_ms: ms },
            snapshot.bytes,
        ));
    }
    parts.sort_by_key(|(_, period, _)| period.first);
    parts
}

fn verify(arguments: &Verify) -> anyhow::Result<ExitCode> {
    if Source::of(&arguments.backup) == Source::File {
        arguments.store.refuse_cluster()?;
        return verify_file(&arguments.backup, arguments.json);
    }
    let (store, histories) = arguments.store.open(&arguments.backup)?;
    let mut code = ExitCode::DONE;
    for history in &histories {
        let verified = reader(&store).verify(history, arguments.since.unwrap_or(0));
        let verified = verified.map_err(|error| failure(&error))?;
        print_verified(history.id, &verified, arguments.json);
        if !verified.problems.is_empty() {
            code = ExitCode::DAMAGED;
        }
    }
    if code == ExitCode::DAMAGED {
        output::note(
            "if the cluster still runs, `quorate cluster upload-snapshot` makes its present state restorable",
        );
    }
    warn_of_gaps(&histories, arguments.since.unwrap_or(0));
    Ok(code)
}

fn warn_of_gaps(histories: &[History], since_ms: u64) {
    for gap in histories.iter().flat_map(History::gaps).filter(|gap| gap.until_ms >= since_ms) {
        let (from, until) = (output::time(gap.from_ms), output::time(gap.until_ms));
        let Period { first, last, .. } = gap;
        output::note(format!(
            "warning: the backup has a gap from {from} to {until}, entries {first} to {last}"
        ));
    }
}

fn print_verified(id: HistoryId, verified: &Verified, as_json: bool) {
    let Verified { objects, entries, hashes, newest, problems, .. } = verified;
    if as_json {
        let problem = |error: &ReadError| json!({ "object": error.object().map(|name| name.to_string()), "what": error.to_string() });
        return output::json(&json!({
            "cluster": id.cluster.to_string(), "lineage": id.lineage.to_string(), "intact": problems.is_empty(),
            "objects": objects.len(), "entries": entries, "hashes_compared": hashes,
            "newest": newest.map(state_json), "problems": problems.iter().map(problem).collect::<Vec<_>>(),
        }));
    }
    output::line(format!(
        "cluster {}, lineage {}: {} read, {} replayed, {} equal",
        id.cluster,
        id.lineage,
        counted(objects.len(), "object", "objects"),
        counted(entries, "entry", "entries"),
        counted(hashes, "state hash", "state hashes")
    ));
    for problem in problems {
        output::line(problem.to_string());
    }
    if let Some(newest) = newest.filter(|_| problems.is_empty()) {
        output::line(intact_text(newest));
    }
}

fn verify_file(file: &Path, as_json: bool) -> anyhow::Result<ExitCode> {
    let shown = file.display().to_string();
    let (object, text, code) = match source::read_file(file).map(|state| state.describe()) {
        Ok(backup) => {
            let (cluster, newest) = (backup.cluster.to_string(), state_json(backup));
            let object =
                json!({ "cluster": cluster, "intact": true, "newest": newest, "problems": [] });
            (object, intact_text(backup), ExitCode::DONE)
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            let text = format!("{shown} is damaged: {error}");
            let object =
                json!({ "intact": false, "problems": [{ "object": shown, "what": text }] });
            (object, text, ExitCode::DAMAGED)
        }
        Err(error) => {
            return Err(anyhow::Error::new(error).context(format!("{shown} cannot be read")));
        }
    };
    output::json_or_line(as_json, &object, text);
    Ok(code)
}

fn state_json(Backup { entry, wall_time_ms, topics, state_hash, .. }: Backup) -> Value {
    let (time, hash) = (output::time(wall_time_ms), format!("{state_hash:016x}"));
    json!({ "entry": entry, "time": time, "topics": topics, "state_hash": hash })
}

fn intact_text(Backup { entry, wall_time_ms, topics, state_hash, .. }: Backup) -> String {
    let time = output::time(wall_time_ms);
    let topics = counted(topics, "topic", "topics");
    format!("intact: {topics} after entry {entry}, {time}, state hash {state_hash:016x}")
}

fn counted(count: impl ToString, one: &str, several: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { several })
}

fn removals(arguments: &Search) -> anyhow::Result<ExitCode> {
    let Search { url, selector, since, limit, store, json } = arguments;
    let selector = Selector::parse(selector).map_err(|error| Failure::usage(error.to_string()))?;
    let (store, histories) = store.open(url)?;
    let mut removals = Removals::new(selector, *since, *limit as usize);
    // What was found before a damaged object is printed too.
    let searched = histories.iter().try_for_each(|it| removals.search(&reader(&store), it));
    if *json {
        removals.found.iter().for_each(|removal| output::json(&removal_json(removal)));
    } else if !removals.found.is_empty() {
        let heads =
            ["position", "time", "cluster", "principal", "topics", "first topic", "command"];
        output::lines(&output::table(
            &heads,
            &removals.found.iter().map(removal_row).collect::<Vec<_>>(),
        ));
    }
    searched.map_err(|error| failure(&error))?;
    warn_of_gaps(&histories, *since);
    if removals.omitted > 0 {
        output::note(format!(
            "{} not shown; specify a selector, or raise --limit",
            counted(removals.omitted, "earlier removal is", "earlier removals are")
        ));
    }
    if removals.found.is_empty() {
        output::note(format!(
            "the backup has no matching removal since {}; --since searches further back, and a new removal appears \
             after the next upload (backup.interval)",
            output::time(*since)
        ));
    }
    Ok(ExitCode::DONE)
}

fn removal_json(removal: &Removal) -> Value {
    json!({
        "position": removal.position.to_string(), "time": output::time(removal.wall_time_ms),
        "cluster": removal.history.cluster.to_string(), "lineage": removal.history.lineage.to_string(),
        "session": removal.session.to_string(), "principal": removal.principal, "topics": removal.topics,
        "first_topic": removal.first_topic.as_str(), "command": removal.command,
    })
}

fn removal_row(removal: &Removal) -> Vec<String> {
    let principal = removal.principal.as_deref().filter(|name| !name.is_empty()).unwrap_or("-");
    vec![
        removal.position.to_string(),
        output::time(removal.wall_time_ms),
        removal.history.cluster.to_string(),
        output::visible(principal).into_owned(),
        removal.topics.to_string(),
        output::visible(removal.first_topic.as_str()).into_owned(),
        output::visible(&removal.command).into_owned(),
    ]
}
