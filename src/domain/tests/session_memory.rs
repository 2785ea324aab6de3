//! The resident memory of disconnected MQTT sessions, and the time that their snapshot takes.
//!
//! `QUORATE_SESSIONS=200000 cargo test --release -p quorate-domain --test session_memory -- --nocapture` prints the figures.

#![cfg(target_os = "linux")]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a test that reports figures"
)]

#[path = "support/sender.rs"]
mod sender;

use std::time::Instant;

use quorate_domain::command::{Command, DetachSession, OpenSession, Subscribe};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::SubscriptionOptions;
use xxhash_rust::xxh3::xxh3_64;

use self::sender::Sender;

const SESSION_BYTES_MAX: usize = 2_048;

fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1_024
}

/// Adds a device with two filters, which then disconnects. Every other device has a separate principal.
fn add_device(sender: &mut Sender, number: usize) {
    let session = SessionId(xxh3_64(&number.to_le_bytes()) >> 1);
    let client = format!("thermostat-{number:09}");
    let principal = if number.is_multiple_of(2) { "fleet" } else { &client };
    let properties = [
        ("$Client", "MQTT 5"),
        ("$ClientIP", "192.168.100.200"),
        ("$ClientId", &client),
        ("$Conflation", "off"),
        ("$Principal", principal),
        ("$Protocol", "MQTT"),
    ];
    let open = OpenSession {
        principal: principal.to_owned(),
        properties: properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        reconnect_timeout_ms: 86_400_000,
        ..Sender::opening(session)
    };
    let mut commands = vec![(SessionId::CLUSTER, Command::OpenSession(open))];
    let own = format!("devices/{client}/commands");
    for (name, selector) in
        [(own.clone(), format!(">{own}")), ("fleet/all/#".into(), "?fleet/all//".into())]
    {
        let options = SubscriptionOptions { is_queued: true, is_shared: false, of_front: 1 };
        let wanted = Some((selector, options));
        let subscribe =
            Subscribe { name, wanted, keeps_ended: false, unprefixed_max: None, limits: None };
        commands.push((session, Command::Subscribe(subscribe)));
    }
    commands
        .push((SessionId::CLUSTER, Command::DetachSession(DetachSession { session, epoch: 1 })));
    sender.time_ms += 1;
    for (from, command) in commands {
        let outcome = sender.send(from, &command);
        assert!(!outcome.is_rejected(), "{command:?}: {outcome:?}");
    }
}

#[test]
fn a_disconnected_session_takes_less_than_it_is_counted_with_and_at_most_two_kibibytes() {
    let count: usize = std::env::var("QUORATE_SESSIONS").map_or(10_000, |it| it.parse().unwrap());
    let mut sender = Sender::new();
    sender.time_ms = 1_800_000_000_000;
    // The first half also fills the audit trail.
    (0..count / 2).for_each(|number| add_device(&mut sender, number));
    let before = resident_bytes();
    (count / 2..count).for_each(|number| add_device(&mut sender, number));
    let applied = (resident_bytes() - before) / (count - count / 2);

    let began = Instant::now();
    let records: Vec<_> = sender.machine.to_records().collect();
    let (writing, before, began) = (began.elapsed(), resident_bytes(), Instant::now());
    let machine = Machine::from_records(records.iter().cloned()).unwrap();
    let (loading, restored) = (began.elapsed(), (resident_bytes() - before) / count);

    let usage = machine.sessions().usage();
    let counted = (usage.bytes + usage.answers_bytes) / count;
    println!("bytes of a session: {applied} applied, {restored} restored, {counted} counted");
    println!(
        "time of a session: {:?} to write, {:?} to load",
        writing / count as u32,
        loading / count as u32
    );
    assert_eq!((usage.detached, usage), (count, sender.machine.sessions().usage()));
    assert!(applied.max(restored) <= counted.min(SESSION_BYTES_MAX));
}
