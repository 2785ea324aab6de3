use bytes::Bytes;

use super::*;
use quorate_domain::session::messaging::copies::{COPIES_BYTES_MAX, RetainedCopy};

fn at(entry: u64) -> Position {
    Position { index: Index::new(entry, 0), ordinal: 0 }
}

fn send(window: &mut Window, qos: Qos, entry: u64) -> Result<Ticket, Withheld> {
    let source = Source::Event(at(entry), 0);
    let ticket = window.ticket(qos, &source, false);
    if let Ok(ticket) = ticket {
        window.sent(ticket, source);
    }
    if ticket != Err(Withheld::Waits) {
        window.handled(at(entry));
    }
    ticket
}

fn answer(window: &mut Window, step: Step, ticket: Ticket) -> Option<Step> {
    let answer = Acknowledgement { step, packet_id: ticket.packet_id, reason: Reason::SUCCESS };
    window.acknowledged(answer).map(|release| release.step)
}

/// The window of a connection that has begun at the entry 100.
fn resumed(receipts: &Receipts) -> Window {
    Window::new(None, Some(Ledger::new(receipts, 2, receipts.position, at(100))))
}

fn retained(path: &str) -> RetainedMessage {
    RetainedMessage { renewed: Index(50), path: TopicPath::parse(path).unwrap() }
}

fn send_retained(window: &mut Window, path: &str) -> Ticket {
    let source = Source::Retained(retained(path), Index(1));
    let ticket = window.ticket(Qos::AtLeastOnce, &source, false).unwrap();
    window.sent(ticket, source);
    ticket
}

#[test]
fn a_packet_identifier_in_flight_names_one_message() {
    for mut window in [Window::new(None, None), resumed(&Receipts::default())] {
        let first = send(&mut window, Qos::AtLeastOnce, 1).unwrap();
        for entry in 2..70_000 {
            let ticket = send(&mut window, Qos::AtLeastOnce, entry).unwrap();
            assert_ne!(ticket.packet_id, first.packet_id);
            answer(&mut window, Step::Acknowledged, ticket);
        }
        for entry in 1..IN_FLIGHT_MAX as u64 {
            assert!(
                !window.is_full() && send(&mut window, Qos::AtLeastOnce, 70_000 + entry).is_ok()
            );
        }
        assert!(window.is_full());
    }
}

#[test]
fn qos_2_keeps_its_place_until_it_is_complete_or_refused() {
    let mut window = Window::new(Some(1), None);
    let ticket = send(&mut window, Qos::ExactlyOnce, 1).unwrap();
    assert_eq!(answer(&mut window, Step::Acknowledged, ticket), None);
    assert_eq!(answer(&mut window, Step::Received, ticket), Some(Step::Released));
    assert!(window.is_full());
    assert_eq!((answer(&mut window, Step::Completed, ticket), window.is_full()), (None, false));
    let packet_id = send(&mut window, Qos::ExactlyOnce, 2).unwrap().packet_id;
    let refusal = Acknowledgement { step: Step::Received, packet_id, reason: Reason::UNSPECIFIED };
    assert_eq!((window.acknowledged(refusal), window.is_full()), (None, false));
}

#[test]
fn another_connection_sends_again_what_was_not_acknowledged_and_releases_what_is_gone() {
    let mut first = resumed(&Receipts::default());
    let [done, open, complete, gone, sent] = [(1, 1), (1, 2), (2, 3), (2, 4), (2, 5)]
        .map(|(qos, entry)| send(&mut first, Qos::of(qos).unwrap(), entry).unwrap());
    answer(&mut first, Step::Acknowledged, done);
    // PUBREL waits for the record.
    assert_eq!(answer(&mut first, Step::Received, complete), None);
    answer(&mut first, Step::Completed, complete);
    let receipts = first.take_receipts(Index(0)).unwrap();
    assert_eq!(receipts.position, at(1));

    let mut second = resumed(&receipts);
    assert_eq!(send(&mut second, Qos::AtLeastOnce, 2), Ok(open));
    assert_eq!(send(&mut second, Qos::ExactlyOnce, 3), Err(Withheld::Dropped));
    assert_eq!(send(&mut second, Qos::ExactlyOnce, 5), Ok(Ticket { is_repeated: true, ..sent }));
    assert_eq!(send(&mut second, Qos::AtMostOnce, 6), Err(Withheld::Dropped));
    let exchanges = second.take_receipts(Index(0)).unwrap().exchanges;
    let released = exchanges.iter().filter(|it| it.stage == Stage::Received);
    assert_eq!(released.map(|it| it.number).collect::<Vec<_>>(), [gone.packet_id]);
}

#[test]
fn only_unfinished_exchanges_are_bounded_behind_an_unacknowledged_message() {
    let mut window = resumed(&Receipts::default());
    send(&mut window, Qos::AtLeastOnce, 1).unwrap();
    for entry in 2..200 {
        let ticket = send(&mut window, Qos::ExactlyOnce, entry).unwrap();
        answer(&mut window, Step::Received, ticket);
        answer(&mut window, Step::Completed, ticket);
    }
    let unfinished = (200..400).map_while(|entry| send(&mut window, Qos::ExactlyOnce, entry).ok());
    assert_eq!(unfinished.count(), 64);
}

#[test]
fn only_a_window_with_receipts_repeats_messages_and_has_unfinished_ones() {
    let mut window = Window::new(None, None);
    send(&mut window, Qos::AtLeastOnce, 1).unwrap();
    assert!(!window.keeps_receipts() && !window.has_unfinished() && !window.may_repeat(at(1)));
    assert_eq!((window.handled_until(), window.record_pause(true)), (Position::START, None));

    let mut window = resumed(&Receipts::default());
    assert!(window.may_repeat(at(100)) && !window.may_repeat(at(101)) && window.has_unfinished());
    window.handled(at(100));
    assert!(!window.has_unfinished());
    send(&mut window, Qos::AtLeastOnce, 101).unwrap();
    window.keep_receipts();
    assert!(window.has_unfinished() && window.handled_until() == at(101));
}

#[test]
fn an_open_message_holds_no_later_one_back_and_comes_again_alone() {
    let mut first = resumed(&Receipts::default());
    send(&mut first, Qos::AtLeastOnce, 1).unwrap();
    for entry in 2..100 {
        let ticket = send(&mut first, Qos::ExactlyOnce, entry).unwrap();
        answer(&mut first, Step::Received, ticket);
        answer(&mut first, Step::Completed, ticket);
    }
    send(&mut first, Qos::AtLeastOnce, 100).unwrap();
    let receipts = first.take_receipts(Index(0)).unwrap();
    assert!(receipts.exchanges.is_empty());

    // A connection that ends before it has sent anything forgets nothing.
    let receipts = resumed(&receipts).take_receipts(Index(0)).unwrap();
    let mut third = resumed(&receipts);
    let again = (1..=100).filter(|entry| send(&mut third, Qos::AtLeastOnce, *entry).is_ok());
    assert_eq!(again.collect::<Vec<_>>(), [1, 100]);
}

#[test]
fn acknowledgements_in_order_need_no_progress() {
    let mut window = resumed(&Receipts::default());
    let [first, _] = [1, 2].map(|entry| send(&mut window, Qos::AtLeastOnce, entry).unwrap());
    answer(&mut window, Step::Acknowledged, first);
    assert_eq!(window.take_receipts(Index(0)).unwrap().progress, None);
}

#[test]
fn only_retained_messages_that_were_not_acknowledged_come_again() {
    let finished =
        |window: &Window| ["a", "b", "c", "d"].map(|it| window.has_finished(&retained(it)));
    let mut first = resumed(&Receipts::default());
    let [a, _, c, _] = ["a", "b", "c", "d"].map(|path| send_retained(&mut first, path));
    answer(&mut first, Step::Acknowledged, a);
    answer(&mut first, Step::Acknowledged, c);
    let receipts = first.take_receipts(Index(50)).unwrap();
    assert_eq!(receipts.retained, Index(49));

    let mut second = resumed(&resumed(&receipts).take_receipts(Index(49)).unwrap());
    assert_eq!(finished(&second), [true, false, true, false]);
    assert_eq!(second.finished_path(Index(50)), None);
    let b = send_retained(&mut second, "b");
    answer(&mut second, Step::Acknowledged, b);

    let third = resumed(&second.take_receipts(Index(49)).unwrap());
    assert_eq!(finished(&third), [true, true, true, false]);
    assert_eq!(third.finished_path(Index(50)), Some(&retained("c").path));
}

#[test]
fn a_retained_message_with_qos_0_does_not_come_again_behind_an_open_one() {
    let mut first = resumed(&Receipts::default());
    send_retained(&mut first, "a");
    first.sent(Ticket::AT_MOST_ONCE, Source::Retained(retained("b"), Index(1)));
    let second = resumed(&first.take_receipts(Index(50)).unwrap());
    assert_eq!(["a", "b", "c"].map(|it| second.has_finished(&retained(it))), [false, true, false]);
}

/// Sends a retained message whose copy has so many bytes of content.
fn send_copied(window: &mut Window, qos: Qos, path: &str, bytes: usize) -> Ticket {
    let source = Source::Retained(retained(path), Index(1));
    let ticket = window.ticket(qos, &source, false).unwrap();
    window.sent(ticket, source);
    let (message, content) = (retained(path), Bytes::from(vec![0; bytes]));
    let number = ticket.packet_id;
    window.keep_copy(RetainedCopy { message, after: Position::START, number, content });
    ticket
}

/// The receipts at the end of a connection.
fn last_receipts(mut window: Window) -> Receipts {
    window.record_soon();
    window.take_receipts(Index(50)).unwrap()
}

#[test]
fn copies_are_recorded_only_on_request_and_until_they_are_acknowledged() {
    let mut window = resumed(&Receipts::default());
    let ticket = send_copied(&mut window, Qos::AtLeastOnce, "a", 1);
    assert_eq!(window.take_receipts(Index(50)).unwrap().copies, None);
    window.recorded();
    window.record_soon();
    assert_eq!(window.record_pause(true), Some(Duration::ZERO));
    let receipts = window.take_receipts(Index(50)).unwrap();
    assert_eq!((receipts.retained, receipts.retained_or_copied()), (Index(49), Index(50)));
    answer(&mut window, Step::Acknowledged, ticket);
    assert!(!window.has_copies());
    assert_eq!(last_receipts(window).retained, Index(50));
}

#[test]
fn a_copy_keeps_its_identifier_and_its_place_among_the_events() {
    let mut first = resumed(&Receipts::default());
    send(&mut first, Qos::AtLeastOnce, 1).unwrap();
    first.handled(at(2));
    let sent = send_copied(&mut first, Qos::ExactlyOnce, "a", 1);
    // A connection that ends before it has sent anything forgets nothing.
    let mut third = resumed(&last_receipts(resumed(&last_receipts(first))));
    assert!(third.has_finished(&retained("a")) && third.due_copy(at(1)).is_none());
    // Another subscription gets the same value in a new exchange.
    let other = Source::Retained(retained("b"), Index(1));
    assert_ne!(third.ticket(Qos::ExactlyOnce, &other, false).unwrap().packet_id, sent.packet_id);
    send(&mut third, Qos::AtLeastOnce, 1).unwrap();
    let number = third.due_copy(Position::START).unwrap().number;
    let again = third.ticket_of_copy(Qos::ExactlyOnce, number);
    assert_eq!(again, Some(Ticket { is_repeated: true, ..sent }));
    third.met_copy(again);
    answer(&mut third, Step::Received, sent);
    assert_eq!((third.has_copies(), third.unmet), (false, 0));
}

#[test]
fn the_copies_end_before_the_first_message_that_has_no_room() {
    let mut first = resumed(&Receipts::default());
    for (path, bytes) in [("a", 1), ("b", COPIES_BYTES_MAX), ("c", 1)] {
        send_copied(&mut first, Qos::AtLeastOnce, path, bytes);
    }
    let receipts = last_receipts(first);
    assert_eq!(receipts.retained_or_copied(), Index(49));
    let second = resumed(&receipts);
    assert_eq!(["a", "b", "c"].map(|it| second.has_finished(&retained(it))), [true, false, false]);
}

#[test]
fn the_recorded_position_moves_only_with_receipts() {
    let mut window = resumed(&Receipts::default());
    let ticket = send(&mut window, Qos::AtLeastOnce, 101).unwrap();
    window.handled(at(102));
    assert!(!window.can_record(at(102).index), "an earlier message is in flight");
    answer(&mut window, Step::Acknowledged, ticket);
    assert!(window.can_record(at(102).index));
    assert_eq!(window.recorded_until(), Some(Receipts::default().position));
    assert_eq!(window.take_receipts(Index(0)).unwrap().position, at(102));
    assert_eq!(window.recorded_until(), Some(at(102)));
    window.handled(at(103));
    assert!(!window.can_record(at(103).index), "a record is on its way");
    window.recorded();
    assert_eq!([102, 103].map(|entry| window.can_record(at(entry).index)), [false, true]);
}

#[test]
fn restores_of_one_backup_use_different_identifiers_for_qos_2() {
    for number in 0..64 {
        let mut lineages = vec![Lineage(number)];
        for _ in 0..29 {
            lineages.insert(0, Lineage(number).successor(number * 997, &lineages));
        }
        let mut used = std::collections::BTreeSet::new();
        for lineage in lineages {
            let mut window = Window { lineage, ..resumed(&Receipts::default()) };
            for entry in 101..=164 {
                let packet_id = send(&mut window, Qos::ExactlyOnce, entry).unwrap().packet_id;
                assert!(
                    used.insert(packet_id) && (packet_id > 60_064 || lineage == Lineage(number))
                );
            }
        }
    }
}

#[test]
fn unrelated_lineages_with_the_same_part_begin_at_different_identifiers() {
    let used = |lineage| {
        let mut window = Window { lineage, ..resumed(&Receipts::default()) };
        let exchange = |entry| {
            let ticket = send(&mut window, Qos::ExactlyOnce, entry).unwrap();
            answer(&mut window, Step::Received, ticket);
            answer(&mut window, Step::Completed, ticket);
            ticket.packet_id
        };
        (101..600).map(exchange).collect::<std::collections::BTreeSet<_>>()
    };
    assert!(used(Lineage(5)).is_disjoint(&used(Lineage(5 + u64::from(Lineage::PARTS)))));
}
