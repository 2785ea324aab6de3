//! Tests of `domain::outcome`.

use quorate_domain::id::{Index, StreamId, TopicId};
use quorate_domain::outcome::{Outcome, OutcomeError, Rejection};
use quorate_domain::topic::path::TopicPath;

#[test]
fn stored_outcomes() {
    let path = TopicPath::parse("a/b").unwrap();
    for (outcome, hex) in [
        (Outcome::Done, "00"),
        (Outcome::Unchanged, "01"),
        (Outcome::Rejected(Rejection::Gap), "02cc00"),
        (Outcome::Topic { id: TopicId(1), created: true }, "03010000000000000001"),
        (
            Outcome::Stream { id: StreamId(1), topic: TopicId(2), created: false },
            "040100000000000000020000000000000000",
        ),
        (Outcome::Removed { count: 3, next: None }, "0503000000"),
        (Outcome::Removed { count: 3, next: Some(path) }, "0503000000612f62"),
        (Outcome::Session { epoch: 2 }, "0602000000"),
        (Outcome::Sessions { count: 4, more: true }, "070400000001"),
        (Outcome::Lock { sequence: Some(Index(5)) }, "080500000000000000"),
        (Outcome::Lock { sequence: None }, "080000000000000000"),
        (Outcome::StepRejected { step: 2, reason: Rejection::NoSuchTopic }, "1502002d01"),
        (Outcome::Event { sequence: 6, timestamp_ms: 7 }, "1406000000000000000700000000000000"),
    ] {
        let bytes = outcome.encode();
        let found: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(found, hex, "{outcome:?}");
        assert_eq!(Outcome::decode(&bytes), Ok(outcome.clone()));
        for cut in 0..bytes.len() {
            // A truncated path may be a valid shorter path.
            let read = Outcome::decode(&bytes[..cut]);
            assert_ne!(read, Ok(outcome.clone()), "cut at {cut}");
        }
        if !matches!(outcome, Outcome::Removed { .. }) {
            assert_eq!(Outcome::decode(&[&bytes[..], b"x"].concat()), Err(OutcomeError));
        }
    }
    for bytes in [&b""[..], b"\x09", b"\x02\x01\x00", b"\x03\0\0\0\0\0\0\0\0\x02"] {
        assert_eq!(Outcome::decode(bytes), Err(OutcomeError));
    }
}

#[test]
fn codes_are_distinct_and_come_back() {
    let mut codes: Vec<u16> = Rejection::ALL.iter().map(|reason| reason.code()).collect();
    codes.dedup();
    assert_eq!(codes.len(), Rejection::ALL.len());
    for reason in Rejection::ALL {
        assert_eq!(Rejection::from_code(reason.code()), Some(reason));
    }
    assert_eq!(Rejection::from_code(0), None);
}
