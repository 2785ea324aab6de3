//! Clients that have the certificate of a member and do not keep to the protocol of the members.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::{ECHO, PATIENCE, TestMesh, any_port, name, soon};
use crate::peer::{MeshEvent, Refusal};
use quorate_protocol::frame::put_frame;
use quorate_protocol::peer_message::{HELLO, HELLO_BYTES_MAX, Hello};
use quorate_transport::certificate::make_node;
use quorate_transport::profile::{EndpointRole, PEER_STREAMS_MAX};
use quorate_transport::tls::{ANY_NODE, Authority, ClientTls, Identity};
use quorate_transport::{Closed, Connection, Endpoint};

/// A member's certificate used by a client that violates the protocol.
async fn intruder(test: &TestMesh, target: SocketAddr) -> (Connection, Endpoint) {
    let pem = make_node(&test.ca, &name("x9"), &[]).unwrap();
    let identity = Identity::from_pem(&pem.certificate, &pem.key).unwrap();
    let authority = Authority::from_pem(&test.ca.certificate).unwrap();
    let tls = ClientTls::for_peer(&authority, &identity).unwrap();
    let endpoint = Endpoint::dial_only(any_port(), EndpointRole::Peer).unwrap();
    let connection = endpoint.connect(target, ANY_NODE, &tls, PATIENCE).await.unwrap();
    (connection, endpoint)
}

#[tokio::test]
async fn a_peer_that_violates_the_protocol_is_disconnected_with_a_reason() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let hello = Hello::new(name("x9"), 1, 1);
    let with_lane = |lane: u8, kind: u8, body: &[u8]| {
        let mut bytes = bytes::BytesMut::from(&[lane][..]);
        put_frame(&mut bytes, kind, |buffer| buffer.extend_from_slice(body));
        bytes.freeze()
    };
    let huge = u32::try_from(HELLO_BYTES_MAX + 1).unwrap().to_le_bytes();
    let cases = [
        (with_lane(3, HELLO, &hello.encode()), Refusal::BadHello),
        (with_lane(0, 9, &hello.encode()), Refusal::BadHello),
        (with_lane(0, HELLO, b"garbage"), Refusal::BadHello),
        ([&[0][..], &huge].concat().into(), Refusal::BadHello),
        (
            with_lane(0, HELLO, &Hello { name: name("n7"), ..hello.clone() }.encode()),
            Refusal::CertificateName,
        ),
        (
            with_lane(
                0,
                HELLO,
                &Hello { version_min: 7, version_max: 9, ..hello.clone() }.encode(),
            ),
            Refusal::Version,
        ),
        // Sends nothing at all, or an incomplete hello.
        (Bytes::new(), Refusal::Silent),
        (Bytes::from_static(&[0, 200, 0]), Refusal::Silent),
    ];
    for (bytes, refusal) in cases {
        let (connection, _endpoint) = intruder(&test, first.address()).await;
        let (mut sender, _receiver) = connection.open_bi().await.unwrap();
        sender.queue_raw(bytes.clone());
        sender.flush().await.unwrap();
        let Closed::There { code, .. } = soon(connection.closed()).await else {
            panic!("{bytes:?}: without a reason");
        };
        assert_eq!(Refusal::from_code(code), Some(refusal), "{bytes:?}");
    }
    assert!(first.mesh.peers().is_empty());
    first.stop().await;
}

#[tokio::test]
async fn an_older_hello_of_a_run_does_not_replace_a_newer_one() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let hello = |revision| Hello {
        revision,
        extra: Bytes::from(format!("revision {revision}")),
        ..Hello::new(name("x9"), 1, 1)
    };
    let greet = async |revision| {
        let (connection, endpoint) = intruder(&test, first.address()).await;
        let (mut sender, mut receiver) = connection.open_bi().await.unwrap();
        sender.queue_raw(Bytes::from_static(&[0]));
        sender.send(HELLO, &hello(revision).encode()).await.unwrap();
        assert_eq!(soon(receiver.next()).await.unwrap().unwrap().kind, HELLO);
        (sender, receiver, connection, endpoint)
    };
    let _newer = greet(7).await;
    let former = first.connected("x9").await;
    assert_eq!(former.hello, hello(7));
    // An older hello arrives over a second connection, which replaces the first.
    let (mut sender, ..) = greet(6).await;
    let present = first.wait("x9", |info| info.connection != former.connection).await;
    assert_eq!(present.hello, hello(7));
    let mut events = first.mesh.events();
    sender.send(HELLO, &hello(6).encode()).await.unwrap();
    sender.send(HELLO, &hello(8).encode()).await.unwrap();
    assert_eq!(
        soon(events.recv()).await.unwrap(),
        MeshEvent::HelloChanged { peer: name("x9"), hello: hello(8) }
    );
    // Another run starts counting at zero.
    let next = Hello { incarnation: 2, ..hello(0) };
    let (connection, _endpoint) = intruder(&test, first.address()).await;
    let (mut sender, _receiver) = connection.open_bi().await.unwrap();
    sender.queue_raw(Bytes::from_static(&[0]));
    sender.send(HELLO, &next.encode()).await.unwrap();
    first.wait("x9", |info| info.hello == next).await;
    first.stop().await;
}

#[tokio::test]
async fn a_member_that_floods_is_slowed_down_and_affects_no_other() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let second = test.member("n2", &[first.address()]);
    second.reaches("n1").await;
    let (connection, _endpoint) = intruder(&test, first.address()).await;
    let (mut sender, mut receiver) = connection.open_bi().await.unwrap();
    sender.queue_raw(Bytes::from_static(&[0]));
    sender.send(HELLO, &Hello::new(name("x9"), 1, 1).encode()).await.unwrap();
    assert_eq!(soon(receiver.next()).await.unwrap().unwrap().kind, HELLO);
    // Streams without a request stay open up to the limit, and no further. One of them is the control lane's.
    let mut open = Vec::new();
    for _ in 1..PEER_STREAMS_MAX {
        let (mut sender, receiver) = soon(connection.open_bi()).await.unwrap();
        sender.queue_raw(Bytes::from_static(&[ECHO.0]));
        sender.flush().await.unwrap();
        open.push((sender, receiver));
    }
    assert!(tokio::time::timeout(Duration::from_millis(300), connection.open_bi()).await.is_err());
    // The others are still served.
    second.reaches("n1").await;
    // A hello under another name closes the connection.
    let other = Hello::new(name("x8"), 1, 1).encode();
    sender.send(HELLO, &other).await.unwrap();
    let Closed::There { code, .. } = soon(connection.closed()).await else {
        panic!("not is_refused")
    };
    assert_eq!(Refusal::from_code(code), Some(Refusal::BadHello));
    second.reaches("n1").await;
    first.stop().await;
    second.stop().await;
}
