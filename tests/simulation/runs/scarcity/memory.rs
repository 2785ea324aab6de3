//! Every node counts the size of its state as a recount does, and the state exceeds its limit only as the manual allows.
//!
//! These runs have no wills and no views, which may exceed the limit further.

use quorate::domain::effect::Effect;
use quorate::domain::limits::{SMALL_SESSION_BYTES_MAX, SMALL_TOPIC_BYTES_MAX};
use quorate::domain::machine::Machine;
use quorate::domain::outcome::{Outcome, Rejection};
use quorate::domain::topic::record::Topic;

use crate::history::{Happening, History, Sample};
use crate::oracles::Violation;
use crate::replay::{Replay, Replayed};
use crate::runs::{Exercised, count};

const NAME: &str = "memory";
pub(super) const REACHED: &str = "limit reached";
pub(super) const LEFT: &str = "limit left";
/// The most that a value adds to a topic beside its length.
const VALUE_OVERHEAD: u64 = 256;

/// `limit` is the state limit in the settings of all nodes.
pub(super) fn check(
    history: &History,
    replay: &Replay,
    limit: Option<u64>,
    exercised: &mut Exercised,
) -> Result<(), Violation> {
    let judged = counts(&history.health.samples, replay, exercised).and_then(|()| {
        let Some(limit) = limit else { return Ok(()) };
        count_faults_when_full(history, limit, exercised);
        bounds(replay, limit, exercised)
    });
    judged.map_err(|text| Violation::new(NAME, text))
}

/// A node's count is that of a state built from its records, and that of the log, whatever the node has been through.
fn counts(samples: &[Sample], replay: &Replay, exercised: &mut Exercised) -> Result<(), String> {
    for sample in samples {
        count(exercised, "recount", sample.recount.is_some());
        if sample.recount.is_some_and(|recount| recount != sample.state_bytes) {
            return Err(format!("the recount differs: {sample:?}"));
        }
        let of_log = replay.after(sample.applied).map(Machine::state_bytes);
        if let Some(bytes) = of_log.filter(|bytes| *bytes != sample.state_bytes) {
            return Err(format!("the log gives {bytes} bytes: {sample:?}"));
        }
    }
    Ok(())
}

fn bounds(replay: &Replay, limit: u64, exercised: &mut Exercised) -> Result<(), String> {
    let mut is_full = false;
    for commands in replay.commands.chunk_by(|one, next| one.index.entry() == next.index.entry()) {
        let entry = commands[0].index.entry();
        let before = entry.checked_sub(1).and_then(|before| replay.after(before));
        let (Some(before), Some(after)) = (before, replay.after(entry)) else { continue };
        // There is no limit until a voter has reported its capacity.
        if [before, after].iter().any(|state| state.configuration().state_limit().is_none()) {
            continue;
        }
        step(replay, commands, [before, after], limit).map_err(|text| {
            let outcomes: Vec<_> = commands.iter().map(|it| (it.origin, &it.outcome)).collect();
            let (from, to, sessions) =
                (topics_bytes(before), topics_bytes(after), after.sessions().usage());
            format!(
                "entry {entry}: {text}; the limit is {limit}, the topics went from {from} to {to} bytes, \
                 the sessions have {sessions:?}, the commands gave {outcomes:?}"
            )
        })?;
        let was_full = is_full;
        for _ in commands.iter().filter(|command| is_refused(command)) {
            count(exercised, "refusal at the limit", true);
            is_full = true;
        }
        is_full &= after.state_bytes() > limit / 4 * 3 || !was_full;
        count(exercised, REACHED, is_full && !was_full);
        count(exercised, LEFT, was_full && !is_full);
    }
    match replay.newest().configuration().state_limit() {
        Some(found) if found.bytes != limit => Err(format!("{found:?} is not the setting {limit}")),
        _ => Ok(()),
    }
}

/// Judges one entry by the states before and after it.
fn step(
    replay: &Replay,
    commands: &[Replayed],
    [before, after]: [&Machine; 2],
    limit: u64,
) -> Result<(), &'static str> {
    if commands.iter().any(|command| is_refused(command) && !command.events.is_empty()) {
        return Err("a refused command has an effect");
    }
    let (reserve, topics) = (limit / 16, topics_bytes(after));
    if topics > limit.max(topics_bytes(before)) {
        return Err("the topics have grown beyond the limit");
    }
    // Small values may follow a new or enlarged topic in the same entry, and use the reserve.
    let (mut needs_room, mut small_values) = (false, 0);
    for event in commands.iter().flat_map(|command| &replay.events[command.events.clone()]) {
        if let Effect::Value { topic, value, .. } = &event.effect {
            let [from, to] = [before, after].map(|it| it.topic(topic.id).map_or(0, Topic::bytes));
            needs_room |= to > from.max(SMALL_TOPIC_BYTES_MAX);
            let bytes = value.as_ref().map_or(0, |value| value.len());
            small_values +=
                if bytes > SMALL_TOPIC_BYTES_MAX { 0 } else { bytes as u64 + VALUE_OVERHEAD };
        }
        needs_room |= matches!(event.effect, Effect::TopicAdded(_));
    }
    if needs_room && topics > limit - reserve + small_values {
        return Err("a new or large topic has taken the reserve");
    }
    // Small sessions are admitted in a full cluster too, and a session that is detached keeps its answers.
    let usage = after.sessions().usage();
    let exempt = (usage.sessions * SMALL_SESSION_BYTES_MAX + usage.answers_bytes) as u64;
    if after.state_bytes() > limit.max(topics) + reserve + exempt {
        return Err("the sessions have grown beyond the limit");
    }
    Ok(())
}

fn is_refused(command: &Replayed) -> bool {
    command.outcome == Outcome::Rejected(Rejection::StateLimit) && !command.is_repeat()
}

fn topics_bytes(state: &Machine) -> u64 {
    (state.topics().bytes() + state.views().bytes()) as u64
}

/// Counts the faults that began while the newest state was above seven eighths of the limit.
fn count_faults_when_full(history: &History, limit: u64, exercised: &mut Exercised) {
    let samples = &history.health.samples;
    for incident in &history.incidents {
        let what = match incident.what {
            Happening::Crashed { .. } => "crash near the limit",
            Happening::Fault { kind: "full disk", .. } => "full disk near the limit",
            Happening::Fault { kind: "failed flush", .. } => "failed flush near the limit",
            _ => continue,
        };
        let earlier = &samples[..samples.partition_point(|sample| sample.at <= incident.at)];
        let newest = earlier.iter().max_by_key(|sample| sample.applied);
        count(exercised, what, newest.is_some_and(|sample| sample.state_bytes > limit / 8 * 7));
    }
}

/// Plants faults into the correct history of a run that has reached `limit`.
pub(super) fn assert_finds_planted_faults(history: &History, limit: u64) {
    let replay = Replay::of(history).unwrap();
    let assert_found = |words: &str, history: &History, replay: &Replay, limit: u64| {
        let text = check(history, replay, Some(limit), &mut Exercised::new()).unwrap_err().text;
        assert!(text.contains(words), "{words}: {text}");
    };
    // A node that has forgotten to subtract a byte.
    for (words, is_recounted) in [("the recount differs", true), ("the log gives", false)] {
        let mut wrong = history.clone();
        let mut samples = wrong.health.samples.iter_mut();
        samples.rfind(|sample| sample.recount.is_some() == is_recounted).unwrap().state_bytes += 1;
        assert_found(words, &wrong, &replay, limit);
    }
    // Nodes that admit more than their settings allow.
    let states = replay.entries.iter().filter_map(|entry| replay.after(entry.index));
    let largest = states.map(topics_bytes).max().unwrap();
    assert_found("the topics have grown beyond", history, &replay, 0);
    assert_found("has taken the reserve", history, &replay, largest);
    // A refusal that is applied all the same.
    let mut wrong = replay;
    wrong.commands.iter_mut().find(|command| is_refused(command)).unwrap().events = 0..1;
    assert_found("a refused command has an effect", history, &wrong, limit);
}
