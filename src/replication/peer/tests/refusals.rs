//! Peers that are refused or disconnected, and the reasons that both sides receive.

use super::{MemberOptions, SILENT, TestMesh, name, soon};
use crate::peer::{KnownPeer, Mesh, MeshError, MeshEvent, Refusal};
use quorate_domain::node::address::NodeAddress;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::supervisor::Supervisor;
use quorate_transport::{Priority, ReceiveError};

/// As after a restore from backups that were made one after the other.
#[tokio::test]
async fn only_a_node_with_a_quorum_refuses_an_older_directory_for_good() {
    let test = TestMesh::new();
    let known = KnownPeer {
        name: name("n2"),
        directory_nonce: MemberOptions::new("n2", &[]).nonce,
        incarnation: 9,
        address: None,
    };
    let first = test.start(&MemberOptions {
        provisional: true,
        known: vec![known],
        ..MemberOptions::new("n1", &[])
    });
    let second = test.member("n2", &[first.address()]);
    let mut events = second.mesh.events();
    for expected in [Refusal::Unconfirmed, Refusal::Outdated] {
        loop {
            if let MeshEvent::Refused { remote, refusal, by_us: false, .. } =
                soon(events.recv()).await.unwrap()
                && refusal == expected
            {
                assert!(second.mesh.is_seed(remote));
                break;
            }
        }
        assert_eq!(expected.is_final(), expected == Refusal::Outdated);
        first.mesh.change_hello(|hello| hello.provisional = false);
    }
    assert!(!first.mesh.is_seed(second.address()));
    first.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn a_copy_does_not_take_the_place_of_the_live_one() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let seeds = [first.address()];
    let second = test.member("n2", &seeds);
    first.reaches("n2").await;
    second.reaches("n1").await;
    let before = first.connected("n2").await;
    let copy = test.start(&MemberOptions {
        incarnation: 2,
        provisional: true,
        ..MemberOptions::new("n2", &seeds)
    });
    let mut events = copy.mesh.events();
    let (refusal, message) = loop {
        if let MeshEvent::Refused { refusal, by_us: false, message, .. } =
            soon(events.recv()).await.unwrap()
        {
            break (refusal, message);
        }
    };
    assert_eq!(refusal, Refusal::Copied);
    // The message contains the address of the live one.
    assert!(message.contains(&format!("n2 at {}", before.remote)), "{message}");
    assert_eq!(first.connected("n2").await.connection, before.connection);
    // Once the live one is gone the other is its successor.
    second.stop().await;
    first.wait("n2", |info| info.connected && info.hello.incarnation == 2).await;
    copy.stop().await;
    first.stop().await;
}

#[tokio::test]
async fn two_nodes_of_one_name_are_both_informed() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let seeds = [first.address()];
    let second = test.member("n2", &seeds);
    first.reaches("n2").await;
    let mut seen_by_first = first.mesh.events();

    // Another directory under the name of a connected node.
    let other = test.start(&MemberOptions { nonce: 99, ..MemberOptions::new("n2", &seeds) });
    let mut seen_by_other = other.mesh.events();
    let is_refused = |event: &MeshEvent, mine: bool| {
        matches!(event, MeshEvent::Refused { refusal: Refusal::NameInUse, by_us, .. }
            if *by_us == mine)
    };
    while !is_refused(&soon(seen_by_first.recv()).await.unwrap(), true) {}
    while !is_refused(&soon(seen_by_other.recv()).await.unwrap(), false) {}
    assert_eq!(first.connected("n2").await.hello.directory_nonce, u64::from(b'2'));

    // Once the holder of the name is gone the other directory is accepted, for replication to
    // judge.
    second.stop().await;
    first.wait("n2", |info| info.connected && info.hello.directory_nonce == 99).await;

    // A node under this node's name.
    let double = test.start(&MemberOptions { nonce: 77, ..MemberOptions::new("n1", &seeds) });
    while !is_refused(&soon(seen_by_first.recv()).await.unwrap(), true) {}
    assert!(!first.mesh.peers().contains_key(&name("n1")));
    double.stop().await;
    other.stop().await;
    first.stop().await;
}

#[tokio::test]
async fn a_name_that_is_not_in_the_certificate_is_refused() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    // The node's own certificate is checked before any port is opened.
    let options = MemberOptions { certificate: "n9", ..MemberOptions::new("n2", &[]) };
    let hello = Hello::new(name("n2"), 1, 1);
    let supervisor = Supervisor::new("wrong");
    let refused = Mesh::start(test.settings(&options), hello, &supervisor);
    assert!(matches!(refused, Err(MeshError::CertificateName { .. })));

    // A node with a false hello: its mesh is changed after the check.
    let mut events = first.mesh.events();
    let liar = test.start(&MemberOptions::new("n2", &[]));
    liar.mesh.lie_about_name(name("n3"));
    liar.mesh.add_addresses(NodeAddress::from_socket(first.address()));
    let (peer, refusal) = loop {
        if let MeshEvent::Refused { peer, refusal, by_us: true, .. } =
            soon(events.recv()).await.unwrap()
        {
            break (peer, refusal);
        }
    };
    assert_eq!((peer, refusal), (Some(name("n2")), Refusal::CertificateName));
    assert!(first.mesh.peers().is_empty());
    liar.stop().await;
    first.stop().await;
}

#[tokio::test]
async fn replication_can_disconnect_a_peer() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let second = test.member("n2", &[first.address()]);
    second.reaches("n1").await;
    let mut events = second.mesh.events();
    let (mut sender, mut receiver) =
        second.mesh.open(&name("n1"), SILENT, Priority::Low).await.unwrap();
    sender.send(1, b"x").await.unwrap();
    first.mesh.refuse(&name("n2"), Refusal::WrongCluster);
    let refusal = loop {
        if let MeshEvent::Disconnected { refusal, .. } = soon(events.recv()).await.unwrap() {
            break refusal;
        }
    };
    assert_eq!(refusal, Some(Refusal::WrongCluster));
    assert!(matches!(soon(receiver.next()).await, Err(ReceiveError::Closed(_))));
    first.stop().await;
    second.stop().await;
}
