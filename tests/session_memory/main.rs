//! The resident memory of disconnected MQTT sessions. The test is a separate program, because it measures its whole process.

#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test")]

#[path = "../../src/domain/tests/support/sender.rs"]
mod sender;

use quorate_domain::command::{Command, DetachSession, OpenSession, Subscribe};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::SubscriptionOptions;

use self::sender::Sender;

const SESSION_BYTES_MAX: usize = 2_048;

fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1_024
}

/// Adds a device with two filters, which then disconnects. Every other device has a separate principal.
fn add_device(sender: &mut Sender, number: usize) {
    let session = SessionId((number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 1);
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
    let count = 10_000;
    let mut sender = Sender::new();
    sender.time_ms = 1_800_000_000_000;
    // The first half also fills the audit trail.
    (0..count / 2).for_each(|number| add_device(&mut sender, number));
    let before = resident_bytes();
    (count / 2..count).for_each(|number| add_device(&mut sender, number));
    let applied = (resident_bytes() - before) / (count - count / 2);

    let records: Vec<_> = sender.machine.to_records().collect();
    let before = resident_bytes();
    let machine = Machine::from_records(records.iter().cloned()).unwrap();
    let restored = (resident_bytes() - before) / count;

    let usage = machine.sessions().usage();
    let counted = (usage.bytes + usage.answers_bytes) / count;
    assert_eq!((usage.detached, usage), (count, sender.machine.sessions().usage()));
    assert!(
        applied.max(restored) <= counted.min(SESSION_BYTES_MAX),
        "{applied} {restored} {counted}"
    );
}
