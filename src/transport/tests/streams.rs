//! Streams of frames between two ends of a connection.

use bytes::{BufMut, Bytes, BytesMut};

use super::*;
use quorate_protocol::frame::{FrameError, put_frame};
use quorate_runtime::supervisor::Supervisor;

#[tokio::test]
async fn frames_of_every_size_come_through_in_order() {
    let certificates = TestCertificates::new();
    let (dialed, accepted, _endpoints) = certificates.pair().await;
    let sizes = [0, 1, 3, 100, 1_400, 1_447, 1_448, 8_191, 8_192, 70_000, 1_048_576];
    let supervisor = Supervisor::new("test");
    supervisor.spawn("sender", async move {
        let (mut sender, _receiver) = dialed.open_bi().await.unwrap();
        for (kind, size) in (0..).zip(sizes) {
            sender.send(kind, &vec![kind; size]).await.unwrap();
            sender.queue_shared(kind, vec![kind; size].into()).unwrap();
        }
        // A batch written before, of more frames than pieces are read at once.
        let mut batch = BytesMut::new();
        for number in 0..1_000_u32 {
            put_frame(&mut batch, 99, |body| body.put_u32_le(number));
        }
        sender.send_frames(batch.freeze()).await.unwrap();
        sender.finish().await.unwrap();
        assert!(sender.acknowledged().await);
        assert_eq!(sender.send(1, b"late").await, Err(SendError::Finished));
    });
    let (_sender, mut receiver) = soon(accepted.accept_bi()).await.unwrap();
    for (kind, size) in (0..).zip(sizes) {
        for _ in 0..2 {
            let frame = soon(receiver.next()).await.unwrap().unwrap();
            assert_eq!((frame.kind, frame.body.len()), (kind, size));
            assert!(frame.body.iter().all(|byte| *byte == kind));
        }
    }
    for number in 0..1_000_u32 {
        let frame = soon(receiver.next()).await.unwrap().unwrap();
        assert_eq!(frame, Frame { kind: 99, body: number.to_le_bytes().to_vec().into() });
    }
    assert_eq!(soon(receiver.next()).await, Ok(None));
    assert_eq!(soon(receiver.next()).await, Ok(None));
    assert!(supervisor.stop(PATIENCE).await.is_empty());
    assert_eq!(supervisor.exit(), None);
}

#[tokio::test]
async fn sends_and_receives_that_are_dropped_midway_lose_and_double_nothing() {
    let certificates = TestCertificates::new();
    let (dialed, accepted, _endpoints) = certificates.pair().await;
    const FRAMES: u32 = 40;
    // More than a new connection may have in flight.
    const BYTES: usize = 400_000;
    let supervisor = Supervisor::new("test");
    supervisor.spawn("sender", async move {
        let mut sender = dialed.open_uni().await.unwrap();
        for number in 0..FRAMES {
            let mut body = vec![0; BYTES];
            body[..4].copy_from_slice(&number.to_le_bytes());
            // Polled once and dropped: far more than the window accepts at once.
            let dropped = tokio::time::timeout(Duration::ZERO, sender.send(1, &body)).await;
            if dropped.is_err() {
                while sender.queued_bytes() > 0 {
                    let _ = tokio::time::timeout(Duration::from_millis(1), sender.flush()).await;
                }
            }
        }
        sender.finish().await.unwrap();
        sender.acknowledged().await;
    });
    let mut receiver = soon(accepted.accept_uni()).await.unwrap();
    let mut dropped = 0;
    for number in 0..FRAMES {
        let frame = loop {
            // Mostly dropped while waiting for the rest of a frame.
            match tokio::time::timeout(Duration::from_micros(50), receiver.next()).await {
                Ok(frame) => break frame.unwrap().unwrap(),
                Err(_) => dropped += 1,
            }
        };
        assert_eq!(frame.body.len(), BYTES);
        assert_eq!(frame.body[..4], number.to_le_bytes());
    }
    assert_eq!(soon(receiver.next()).await, Ok(None));
    assert!(dropped > 0, "the test drops nothing");
    assert!(supervisor.stop(PATIENCE).await.is_empty());
    assert_eq!(supervisor.exit(), None);
}

#[tokio::test]
async fn frames_over_the_limit_are_refused_on_both_sides() {
    let certificates = TestCertificates::new();
    let (dialed, accepted, _endpoints) = certificates.pair().await;
    let limit = EndpointRole::Client.frame_bytes_max();
    let (mut sender, _r) = soon(dialed.open_bi()).await.unwrap();
    let long = SendError::TooLong { bytes: limit + 1, bytes_max: limit };
    assert_eq!(sender.send(1, &vec![0; limit]).await, Err(long.clone()));
    assert_eq!(sender.queue_shared(1, vec![0; limit].into()), Err(long));
    assert_eq!(sender.queued_bytes(), 0);
    // Nothing of the refused frames was sent: the stream is still intact.
    soon(sender.send(2, b"short")).await.unwrap();
    let (_s, mut receiver) = soon(accepted.accept_bi()).await.unwrap();
    assert_eq!(soon(receiver.next()).await.unwrap().unwrap().kind, 2);
    // A sender that ignores the limit is detected by the length alone.
    sender.queue_raw(Bytes::copy_from_slice(&(limit as u32 + 1).to_le_bytes()));
    soon(sender.flush()).await.unwrap();
    let refused = FrameError::TooLong { bytes: limit + 1, bytes_max: limit };
    assert_eq!(soon(receiver.next()).await, Err(ReceiveError::Frame(refused)));

    // A lower limit for an unauthenticated client's first frame.
    let (mut sender, _r) = soon(dialed.open_bi()).await.unwrap();
    soon(sender.send(1, &[0; 100])).await.unwrap();
    let (_s, mut receiver) = soon(accepted.accept_bi()).await.unwrap();
    receiver.limit_frames(100);
    let refused = FrameError::TooLong { bytes: 101, bytes_max: 100 };
    assert_eq!(soon(receiver.next()).await, Err(ReceiveError::Frame(refused)));
}

#[tokio::test]
async fn ends_are_distinguished() {
    let certificates = TestCertificates::new();
    let (dialed, accepted, _endpoints) = certificates.pair().await;
    accepted.permit_streams(8);
    let open = |bytes: &'static [u8]| {
        let (dialed, accepted) = (dialed.clone(), accepted.clone());
        async move {
            let (mut sender, receiver) = soon(dialed.open_bi()).await.unwrap();
            sender.queue_raw(Bytes::from_static(bytes));
            soon(sender.flush()).await.unwrap();
            let (back, incoming) = soon(accepted.accept_bi()).await.unwrap();
            (sender, receiver, back, incoming)
        }
    };
    // Cut within the length and within the body.
    for (bytes, missing) in [(&b"\x03"[..], 3), (b"\x03\0\0\0\x01", 2)] {
        let (mut sender, _r, _b, mut incoming) = open(bytes).await;
        soon(sender.finish()).await.unwrap();
        let cut = ReceiveError::Frame(FrameError::Cut { missing });
        assert_eq!(soon(incoming.next()).await, Err(cut));
    }
    let (mut sender, _r, _b, mut incoming) = open(b"\0\0\0\0").await;
    assert_eq!(soon(incoming.next()).await, Err(ReceiveError::Frame(FrameError::Empty)));
    // Reset by the sender, stopped by the receiver.
    sender.reset(CloseCode(9));
    let (mut sender, _r, _b, mut incoming) = open(b"\x03").await;
    sender.reset(CloseCode(9));
    assert_eq!(soon(incoming.next()).await, Err(ReceiveError::Reset { code: CloseCode(9) }));
    let (mut sender, _r, _b, mut incoming) = open(b"\x03").await;
    incoming.stop(CloseCode(5));
    assert!(!soon(sender.acknowledged()).await);
    let stopped = SendError::Stopped { code: CloseCode(5) };
    assert_eq!(soon(sender.send(1, b"x")).await, Err(stopped));
    // Dropped: a clean end if all was flushed, otherwise a reset.
    let (sender, _r, _b, mut incoming) = open(b"\x01\0\0\0\x07").await;
    drop(sender);
    assert_eq!(soon(incoming.next()).await.unwrap().unwrap().kind, 7);
    assert_eq!(soon(incoming.next()).await, Ok(None));
    let (mut sender, _r, _b, mut incoming) = open(b"\x03").await;
    sender.queue(1, b"never flushed").unwrap();
    drop(sender);
    assert_eq!(soon(incoming.next()).await, Err(ReceiveError::Reset { code: ABANDONED }));
    // The connection closed, as both sides see it.
    let (mut sender, _r, _b, mut incoming) = open(b"\x03").await;
    dialed.close(CloseCode(42), "enough");
    let there = Closed::There { code: CloseCode(42), reason: "enough".to_owned() };
    assert_eq!(soon(incoming.next()).await, Err(ReceiveError::Closed(there.clone())));
    assert_eq!(soon(accepted.closed()).await, there);
    assert_eq!(soon(sender.send(1, b"x")).await, Err(SendError::Closed(Closed::Here)));
    assert_eq!(dialed.close_reason(), Some(Closed::Here));
    assert!(dialed.open_uni().await.is_err());
}

#[tokio::test]
async fn a_sender_that_is_never_flushed_is_full() {
    let certificates = TestCertificates::new();
    let (dialed, _accepted, _endpoints) = certificates.pair().await;
    let mut sender = soon(dialed.open_uni()).await.unwrap();
    let body = Bytes::from(vec![0; 1024 * 1024]);
    let full = loop {
        if let Err(error) = sender.queue_shared(1, body.clone()) {
            break error;
        }
        assert!(sender.queued_bytes() < 2 * QUEUED_BYTES_MAX);
    };
    assert!(matches!(full, SendError::Full { bytes_max: QUEUED_BYTES_MAX, .. }));
    // A receiver that reads nothing: the flush waits, and unsent data stays queued.
    let flushed = tokio::time::timeout(Duration::from_millis(100), sender.flush()).await;
    assert!(flushed.is_err());
    assert!(sender.queued_bytes() > QUEUED_BYTES_MAX / 2);
}
