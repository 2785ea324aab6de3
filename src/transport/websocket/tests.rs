//! The streams of two ends against each other, without a socket; then the driver on a pipe.

use std::task::Waker;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, SinkExt, StreamExt};
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message as Socket;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::handle::Shared;
use super::message::{CREDIT, DATA, END, Message, put_head, signal};
use super::multiplexer::{Multiplexer, Violation};
use super::stream::MESSAGE_COST;
use super::*;
use crate::error::{Closed, ReceiveError, SendError};
use crate::frame_sender::Priority;
use crate::profile::{CLIENT_STREAMS_MAX, SERVER_STREAMS_MAX};
use quorate_runtime::clock::Clock;

fn ends() -> (Multiplexer, Multiplexer) {
    (Multiplexer::new(Side::Client), Multiplexer::new(Side::Node))
}

fn open(end: &mut Multiplexer) -> Option<u64> {
    end.open(Waker::noop()).map(Result::unwrap)
}

/// Passes on all that an end has to send.
fn deliver(from: &mut Multiplexer, to: &mut Multiplexer) {
    while let Some(message) = from.next_message(Waker::noop()) {
        assert!(message.len() <= MESSAGE_BYTES_MAX);
        to.receive(message).unwrap();
    }
}

/// Writes so many bytes; returns how many there was room for.
fn write(end: &mut Multiplexer, stream: u64, bytes: usize) -> usize {
    let mut pieces = [Bytes::from(vec![b'x'; bytes])];
    end.write(stream, &mut pieces, Waker::noop()).map_or(0, |written| written.unwrap().0)
}

/// Reads what has come; returns the number of bytes.
fn read(end: &mut Multiplexer, stream: u64) -> usize {
    let (mut places, mut bytes) = ([const { Bytes::new() }; 8], 0);
    while let Some(Ok(Some(filled))) = end.read(stream, &mut places, Waker::noop()) {
        bytes += places.iter().take(filled).map(Bytes::len).sum::<usize>();
    }
    bytes
}

#[test]
fn a_slow_reader_holds_up_its_own_stream_only() {
    let (mut client, mut node) = ends();
    let (slow, other) = (open(&mut node).unwrap(), open(&mut node).unwrap());
    let fill = |client: &mut Multiplexer, node: &mut Multiplexer, bytes| {
        let (mut sent, mut messages) = (0, 0);
        while let written @ 1.. = write(node, slow, bytes) {
            deliver(node, client);
            (sent, messages) = (sent + written, messages + 1);
        }
        (sent, messages)
    };
    let (sent, messages) = fill(&mut client, &mut node, WINDOW_BYTES);
    assert_eq!(sent + messages * MESSAGE_COST, WINDOW_BYTES);
    for _ in 0..100 {
        assert!(write(&mut node, other, MESSAGE_BYTES_MAX) > 0);
        deliver(&mut node, &mut client);
        assert!(read(&mut client, other) > 0);
        deliver(&mut client, &mut node);
    }
    assert_eq!(read(&mut client, slow), sent);
    deliver(&mut client, &mut node);
    // What small messages take beside their data counts too.
    let (_, messages) = fill(&mut client, &mut node, 1);
    assert_eq!(messages, WINDOW_BYTES / (MESSAGE_COST + 1));
}

#[test]
fn answers_go_before_events_and_these_before_bulk_streams_which_take_turns() {
    let (mut client, mut node) = ends();
    assert_eq!(open(&mut client), Some(0));
    write(&mut client, 0, 1);
    deliver(&mut client, &mut node);
    for stream in [1, 3, 5] {
        assert_eq!(open(&mut node), Some(stream));
    }
    node.set_priority(3, Priority::Low);
    node.set_priority(5, Priority::Low);
    for stream in [5, 3, 1, 0] {
        write(&mut node, stream, 2 * MESSAGE_BYTES_MAX);
    }
    let order = [(); 8].map(|()| {
        let (stream, _) = Message::decode(node.next_message(Waker::noop()).unwrap()).unwrap();
        if stream > 1 {
            write(&mut node, stream, 1);
        }
        stream
    });
    assert_eq!(order, [0, 1, 5, 3, 5, 3, 5, 3]);
}

#[test]
fn open_streams_are_bounded_and_make_room_when_they_have_been_read() {
    let (mut client, mut node) = ends();
    for number in 0..u64::from(SERVER_STREAMS_MAX) {
        assert_eq!(open(&mut node), Some(2 * number + 1));
    }
    assert_eq!(open(&mut node), None);
    write(&mut node, 1, 10);
    assert!(node.end(1, None) && !node.end(1, None));
    deliver(&mut node, &mut client);
    deliver(&mut client, &mut node);
    assert_eq!((open(&mut node), node.acknowledged(1, Waker::noop())), (None, None));
    assert_eq!(client.accept(Waker::noop()), Some(Ok(1)));
    assert_eq!(read(&mut client, 1), 10);
    deliver(&mut client, &mut node);
    assert_eq!(node.acknowledged(1, Waker::noop()), Some(true));
    assert_eq!(open(&mut node), Some(2 * u64::from(SERVER_STREAMS_MAX) + 1));
}

#[test]
fn a_stop_and_a_reset_reach_the_other_side() {
    let (mut client, mut node) = ends();
    let (stopped, reset) = (open(&mut node).unwrap(), open(&mut node).unwrap());
    write(&mut node, stopped, 10);
    write(&mut node, reset, 10);
    node.end(reset, Some(CloseCode(9)));
    deliver(&mut node, &mut client);
    let mut places = [Bytes::new()];
    let read = client.read(reset, &mut places, Waker::noop());
    assert_eq!(read, Some(Err(ReceiveError::Reset { code: CloseCode(9) })));
    client.stop(stopped, CloseCode(7));
    deliver(&mut client, &mut node);
    let written = node.write(stopped, &mut places, Waker::noop());
    assert_eq!(written, Some(Err(SendError::Stopped { code: CloseCode(7) })));
    deliver(&mut node, &mut client);
    deliver(&mut client, &mut node);
    let written = node.write(stopped, &mut places, Waker::noop());
    assert_eq!(written, Some(Err(SendError::Finished)), "it is gone");
}

#[test]
fn the_end_of_a_stream_is_credited_once() {
    let (mut client, mut node) = ends();
    let stream = open(&mut node).unwrap();
    let mut places = [const { Bytes::new() }; 8];
    for _ in &places {
        write(&mut node, stream, MESSAGE_BYTES_MAX);
        deliver(&mut node, &mut client);
    }
    node.end(stream, None);
    deliver(&mut node, &mut client);
    // All but the end, which is more than half of the window.
    assert_eq!(client.read(stream, &mut places, Waker::noop()), Some(Ok(Some(8))));
    deliver(&mut client, &mut node);
    assert_eq!(client.read(stream, &mut places, Waker::noop()), Some(Ok(None)));
    deliver(&mut client, &mut node);
    assert_eq!(node.acknowledged(stream, Waker::noop()), Some(true));
}

/// A number below this, which follows from the seed.
fn below(limit: usize) -> usize {
    quorate_runtime::entropy::number().unwrap() as usize % limit
}

async fn pause() {
    tokio::time::sleep(Duration::from_millis(below(3) as u64)).await;
}

/// Passes on what an end has to send.
async fn carry(from: &Shared, to: &Shared) {
    loop {
        let message = from.wait(Multiplexer::next_message).await;
        pause().await;
        to.lock().receive(message).unwrap();
    }
}

/// Sends this in random parts; some streams are reset.
async fn send_all(end: &Shared, stream: u64, mut content: Bytes) {
    let is_reset = below(8) == 0;
    while !content.is_empty() {
        pause().await;
        if is_reset && below(8) == 0 {
            end.lock().end(stream, Some(CloseCode(9)));
            break;
        }
        let mut pieces = [content.slice(..content.len().min(1 + below(3 * MESSAGE_BYTES_MAX)))];
        let written = end.wait(|end, waker| end.write(stream, &mut pieces, waker)).await;
        // The other side may have stopped it.
        let Ok((bytes, _)) = written else { break };
        content.advance(bytes);
    }
    end.lock().end(stream, None);
    end.wait(|end, waker| end.acknowledged(stream, waker)).await;
}

/// Receives this in random parts; some streams are stopped.
async fn receive_all(end: &Shared, stream: u64, mut content: Bytes) {
    let is_stopped = below(8) == 0;
    loop {
        pause().await;
        if is_stopped && below(8) == 0 {
            end.lock().stop(stream, CloseCode(7));
            break;
        }
        let mut places = vec![Bytes::new(); 1 + below(8)];
        match end.wait(|end, waker| end.read(stream, &mut places, waker)).await {
            Ok(Some(filled)) => {
                for piece in places.iter().take(filled) {
                    assert!(content.starts_with(piece), "stream {stream}");
                    content.advance(piece.len());
                }
            }
            Ok(None) => {
                assert!(content.is_empty(), "stream {stream}");
                break;
            }
            Err(error) => {
                assert_eq!(error, ReceiveError::Reset { code: CloseCode(9) }, "stream {stream}");
                break;
            }
        }
    }
}

/// Opens or accepts a stream, and uses it in the directions that it has.
async fn converse(end: &Shared, side: Side, opener: Side, text: &Bytes) {
    let (opens, is_two_way) = (side == opener, opener == Side::Client);
    let next = if opens { Multiplexer::open } else { Multiplexer::accept };
    let stream = end.wait(next).await.unwrap();
    let start = stream as usize;
    let content = text.slice(start..start + start * 77_773 % (2 * WINDOW_BYTES));
    let sending = async {
        if is_two_way || opens {
            send_all(end, stream, content.clone()).await;
        }
    };
    let receiving = async {
        if is_two_way || !opens {
            receive_all(end, stream, content.clone()).await;
        }
    };
    tokio::join!(sending, receiving);
}

#[tokio::test(start_paused = true)]
async fn whatever_both_ends_do_nothing_is_lost_and_no_stream_stalls() {
    let text: Bytes = (0..3 * WINDOW_BYTES).map(|place| (place % 251) as u8).collect();
    for seed in 0..16 {
        quorate_runtime::entropy::seed_this_thread(Some(seed));
        let end = |side| Shared(Mutex::new(Multiplexer::new(side)));
        let (client, node) = (end(Side::Client), end(Side::Node));
        // It polls only what was woken.
        let tasks = FuturesUnordered::new();
        // Several times as many as may be open at once.
        for (opener, streams) in [(Side::Client, 10), (Side::Node, 60)] {
            for _ in 0..streams {
                tasks.push(converse(&client, Side::Client, opener, &text).boxed_local());
                tasks.push(converse(&node, Side::Node, opener, &text).boxed_local());
            }
        }
        let all = tasks.len();
        tasks.push(carry(&client, &node).boxed_local());
        tasks.push(carry(&node, &client).boxed_local());
        let finished = tokio::time::timeout(Duration::from_secs(600), tasks.take(all).count());
        assert!(finished.await.is_ok(), "a stream stalls with the seed {seed}");
    }
    quorate_runtime::entropy::seed_this_thread(None);
}

#[test]
fn what_breaks_the_rules_is_named() {
    let data = |stream, bytes| {
        let mut message = BytesMut::new();
        put_head(&mut message, stream, DATA);
        message.resize(message.len() + bytes, 0);
        message.freeze()
    };
    let (max, first) = (CLIENT_STREAMS_MAX as usize, data(0, 1));
    for (messages, violation) in [
        (vec![Bytes::new()], Violation::Malformed),
        (vec![Bytes::from_static(&[0xff; 20])], Violation::Malformed),
        (vec![signal(0, 9, None)], Violation::Malformed),
        (vec![data(0, 0)], Violation::Malformed),
        (vec![signal(0, CREDIT, None)], Violation::Malformed),
        (vec![data(1, 1)], Violation::NotOpen { stream: 1 }),
        (vec![signal(0, END, None), first.clone()], Violation::NotOpen { stream: 0 }),
        (
            vec![first.clone(), data(2 * u64::from(CLIENT_STREAMS_MAX), 1)],
            Violation::Streams { max },
        ),
        (vec![first, data(0, WINDOW_BYTES - 2 * MESSAGE_COST)], Violation::Window { stream: 0 }),
        (vec![signal(0, CREDIT, Some(1))], Violation::Credit { stream: 0 }),
    ] {
        let mut node = Multiplexer::new(Side::Node);
        let received: Vec<_> = messages.into_iter().map(|message| node.receive(message)).collect();
        assert_eq!(received.last(), Some(&Err(violation)), "{received:?}");
    }
}

/// A client's socket and a node's.
async fn sockets() -> (WebSocketStream<DuplexStream>, WebSocketStream<DuplexStream>) {
    let (ours, theirs) = tokio::io::duplex(MESSAGE_BYTES_MAX);
    let client = WebSocketStream::from_raw_socket(ours, Role::Client, None).await;
    (client, WebSocketStream::from_raw_socket(theirs, Role::Server, None).await)
}

#[tokio::test(start_paused = true)]
async fn a_close_has_its_reason_and_a_silent_client_is_given_up() {
    let address = ([127, 0, 0, 1], 1).into();
    let (socket, other) = sockets().await;
    let silence = Duration::from_secs(3);
    let (client, driver) = End::new(Side::Client, address, Duration::ZERO, silence);
    let (node, other_driver) = accepted(address);
    let talking = async {
        let (mut send, _answers) = client.open(Side::Client).await.unwrap();
        send.write(&mut [Bytes::from_static(b"hello")]).await.unwrap();
        let (_answers, mut receive) = node.accept(Side::Client).await.unwrap();
        assert_eq!(receive.read(&mut [Bytes::new()]).await, Ok(Some(1)));
        // Pings keep it open.
        tokio::time::sleep(10 * silence).await;
        node.close(CloseCode(505), "stopping");
        client.closed().await
    };
    let (closed, ..) =
        tokio::join!(talking, driver.run(socket, |_| false), other_driver.run(other, |_| false));
    assert_eq!(closed, Closed::There { code: CloseCode(505), reason: "stopping".to_owned() });

    let (mut socket, other) = sockets().await;
    socket.send(Socket::Ping(Bytes::copy_from_slice(&2_000_u32.to_le_bytes()))).await.unwrap();
    let (clock, (_node, driver)) = (Clock::system(), accepted(address));
    let began = clock.now();
    let over = |closed: &Closed| {
        assert_eq!(*closed, Closed::TimedOut);
        false
    };
    driver.run(other, over).await;
    assert!(clock.since(began) < silence + Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_client_does_not_take_the_ping_of_a_proxy_for_a_time() {
    let (socket, mut proxy) = sockets().await;
    let (address, silence) = (([127, 0, 0, 1], 1).into(), Duration::from_secs(60));
    let (client, driver) = End::new(Side::Client, address, Duration::ZERO, silence);
    proxy.send(Socket::Ping(Bytes::copy_from_slice(&1_u32.to_le_bytes()))).await.unwrap();
    tokio::select! {
        () = driver.run(socket, |_| false) => panic!("{:?}", client.close_reason()),
        // It answers the client's pings.
        () = async { while proxy.next().await.is_some() {} } => panic!("the client has left"),
        () = tokio::time::sleep(10 * silence) => {}
    }
}
