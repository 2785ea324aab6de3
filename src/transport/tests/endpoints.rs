//! Endpoints that listen: whom they refuse, and what a restart and noise do to them.

use super::*;
use crate::tls::ANY_NODE;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// How long a test makes sure that a client is neither accepted nor refused.
const NO_ANSWER: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_full_endpoint_refuses_and_takes_again_when_there_is_room() {
    let certificates = TestCertificates::new();
    let limits = EndpointLimits { connections_max: 1, ..EndpointLimits::default() };
    let server = certificates.listen_at(EndpointRole::Client, loopback(), limits);
    let address = server.local_address();
    let tls = certificates.client_tls();
    let supervisor = Supervisor::new("test");
    let (given, mut taken) = tokio::sync::mpsc::channel(4);
    let accepting = server.clone();
    supervisor.spawn("acceptor", async move {
        while let Some(accepting) = accepting.accept().await {
            given.send(accepting.complete().await.unwrap()).await.unwrap();
        }
    });
    let client = Endpoint::dial_only(loopback(), EndpointRole::Client).unwrap();
    let _first = soon(client.connect(address, "127.0.0.1", &tls, PATIENCE)).await.unwrap();
    let accepted = soon(taken.recv()).await.unwrap();
    assert_eq!(server.connections(), 1);
    let second = soon(client.connect(address, "127.0.0.1", &tls, PATIENCE)).await;
    let Err(ConnectError::Handshake { source, .. }) = second else { panic!("{second:?}") };
    assert_eq!(source, Closed::Refused);
    drop(accepted);
    assert_eq!(server.connections(), 0);
    let _third = soon(client.connect(address, "127.0.0.1", &tls, PATIENCE)).await.unwrap();
    server.close(CloseCode(1), "done");
    assert!(supervisor.stop(PATIENCE).await.is_empty());
}

#[tokio::test]
async fn addresses_are_validated_while_many_handshakes_are_open() {
    let certificates = TestCertificates::new();
    let limits = EndpointLimits { unvalidated_max: 0, ..EndpointLimits::default() };
    let server = certificates.listen_at(EndpointRole::Client, loopback(), limits);
    // Every handshake is asked to retry, and still succeeds.
    let (dialed, accepted) = handshake(&server, "127.0.0.1", &certificates.client_tls()).await;
    assert!(dialed.is_ok() && accepted.is_ok());
}

#[tokio::test]
async fn unauthenticated_clients_of_one_address_do_not_block_another() {
    let certificates = TestCertificates::new();
    let limits = EndpointLimits { unauthenticated_per_address_max: 3, ..EndpointLimits::default() };
    let server = certificates.listen_at(EndpointRole::Client, loopback(), limits);
    let address = server.local_address();
    let tls = certificates.client_tls();
    let supervisor = Supervisor::new("test");
    let (given, mut taken) = tokio::sync::mpsc::channel(8);
    let accepting = server.clone();
    supervisor.spawn("acceptor", async move {
        while let Some(accepting) = accepting.accept().await {
            given.send(accepting.complete().await.unwrap()).await.unwrap();
        }
    });
    let dialer = Endpoint::dial_only(loopback(), EndpointRole::Client).unwrap();
    let connect = |endpoint: Endpoint, tls: ClientTls| async move {
        soon(endpoint.connect(address, "127.0.0.1", &tls, PATIENCE)).await
    };
    let mut kept = Vec::new();
    for _ in 0..3 {
        let dialed = connect(dialer.clone(), tls.clone()).await.unwrap();
        kept.push((dialed, soon(taken.recv()).await.unwrap()));
    }
    // Its address is validated, and has as many connections as allowed.
    let mut delayed = Box::pin(connect(dialer.clone(), tls.clone()));
    assert!(tokio::time::timeout(NO_ANSWER, &mut delayed).await.is_err());
    let elsewhere =
        Endpoint::dial_only("127.0.0.2:0".parse().unwrap(), EndpointRole::Client).unwrap();
    let _other = connect(elsewhere, tls.clone()).await.unwrap();
    // An authenticated connection makes room for the next, and so does a closed one.
    kept[0].1.authenticated();
    let _next = delayed.await.unwrap();
    let mut delayed = Box::pin(connect(dialer.clone(), tls.clone()));
    assert!(tokio::time::timeout(NO_ANSWER, &mut delayed).await.is_err());
    kept.truncate(1);
    let _last = delayed.await.unwrap();
    // The faults of a peer block its address.
    for _ in 0..listening::PENALTY.count {
        kept[0].1.penalize();
    }
    kept[0].1.authenticated();
    let blocked = connect(dialer, tls).await;
    let Err(ConnectError::Handshake { source, .. }) = blocked else { panic!("{blocked:?}") };
    assert_eq!(source, Closed::Refused);
}

#[tokio::test]
async fn clients_behind_a_proxy_do_not_count_against_its_address() {
    let certificates = TestCertificates::new();
    let limits = EndpointLimits {
        unauthenticated_per_address_max: 1,
        proxies: vec!["127.0.0.0/31".parse().unwrap()],
        ..EndpointLimits::default()
    };
    let server = certificates.listen_at(EndpointRole::Client, loopback(), limits);
    let (behind, beside) = ("127.0.0.1:0", "127.0.0.2:0");
    let socket =
        |address: &str| Endpoint::dial_only(address.parse().unwrap(), EndpointRole::Client);
    let (behind, beside) = (socket(behind).unwrap(), socket(beside).unwrap());
    let connect = |from: &Endpoint| {
        let (from, tls, to) = (from.clone(), certificates.client_tls(), server.local_address());
        async move { from.connect(to, "127.0.0.1", &tls, PATIENCE).await }
    };
    let mut kept = Vec::new();
    for _ in 0..3 {
        let accepted = async { server.accept().await.unwrap().complete().await.unwrap() };
        let (dialed, accepted) = soon(async { tokio::join!(connect(&behind), accepted) }).await;
        for _ in 0..listening::PENALTY.count {
            accepted.penalize();
        }
        kept.push((dialed.unwrap(), accepted));
    }
    let accepted = async { server.accept().await.unwrap().complete().await.unwrap() };
    let (first, _accepted) = soon(async { tokio::join!(connect(&beside), accepted) }).await;
    assert!(first.is_ok());
    tokio::select! {
        answered = connect(&beside) => panic!("{answered:?}"),
        _ = server.accept() => panic!("a second one of an address that may have one"),
        () = tokio::time::sleep(NO_ANSWER) => {}
    }
}

#[tokio::test]
async fn a_restarted_node_resets_its_former_connections_at_once() {
    let certificates = TestCertificates::new();
    let server = certificates.listen(EndpointRole::Client);
    let address = server.local_address();
    let client = Endpoint::dial_only(loopback(), EndpointRole::Client).unwrap();
    let tls = certificates.client_tls();
    // The first process runs on a separate runtime, which ends without closing connections, as by kill
    // -9.
    let (dialed, relay) = {
        let (relay, relayed) = relay(address).await;
        let (dialed, accepted) = tokio::join!(
            soon(client.connect(relay.local_address, "127.0.0.1", &tls, PATIENCE)),
            soon(async { server.accept().await.unwrap().complete().await }),
        );
        let connection = dialed.unwrap();
        let _kept = accepted.unwrap();
        // From here on the first process is cut off.
        relayed.cut.store(true, std::sync::atomic::Ordering::SeqCst);
        (connection, (relay, relayed, _kept))
    };
    let (relay, relayed, _kept) = relay;
    let second = certificates.listen(EndpointRole::Client);
    *relayed.target.lock() = second.local_address();
    relayed.cut.store(false, std::sync::atomic::Ordering::SeqCst);
    let (mut sender, _receiver) = soon(dialed.open_bi()).await.unwrap();
    let began = relay.clock.now();
    soon(sender.send(1, b"are you there?")).await.unwrap();
    assert_eq!(soon(dialed.closed()).await, Closed::Restarted);
    assert!(relay.clock.since(began) < Duration::from_secs(3), "within moments, not a timeout");
}

/// A UDP relay, so that a server can be replaced behind one address without closing its connections.
struct Relay {
    local_address: SocketAddr,
    clock: Clock,
    _tasks: Supervisor,
}

struct Relayed {
    target: parking_lot::Mutex<SocketAddr>,
    cut: std::sync::atomic::AtomicBool,
}

async fn relay(target: SocketAddr) -> (Relay, std::sync::Arc<Relayed>) {
    let front = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
    let back = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
    let local_address = front.local_addr().unwrap();
    let relayed = std::sync::Arc::new(Relayed {
        target: parking_lot::Mutex::new(target),
        cut: std::sync::atomic::AtomicBool::new(false),
    });
    let shared = std::sync::Arc::clone(&relayed);
    let tasks = Supervisor::new("relay");
    tasks.spawn("relay", async move {
        let mut client = None;
        let (mut out, mut home) = (vec![0; 65_536], vec![0; 65_536]);
        loop {
            tokio::select! {
                Ok((bytes, from)) = front.recv_from(&mut out) => {
                    client = Some(from);
                    let target = *shared.target.lock();
                    if !shared.cut.load(std::sync::atomic::Ordering::SeqCst) {
                        let _ = back.send_to(&out[..bytes], target).await;
                    }
                }
                Ok((bytes, from)) = back.recv_from(&mut home) => {
                    let target = *shared.target.lock();
                    let open = !shared.cut.load(std::sync::atomic::Ordering::SeqCst);
                    if let (Some(client), true) = (client, open && from == target) {
                        let _ = front.send_to(&home[..bytes], client).await;
                    }
                }
            }
        }
    });
    (Relay { local_address, clock: Clock::system(), _tasks: tasks }, relayed)
}

#[tokio::test]
async fn noise_on_the_port_changes_nothing() {
    let certificates = TestCertificates::new();
    let server = certificates.listen(EndpointRole::Peer);
    let noise = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
    let mut seed = 1_u64;
    for length in (0..1_400).step_by(7) {
        let bytes: Vec<u8> = (0..length)
            .map(|_| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (seed >> 56) as u8
            })
            .collect();
        noise.send_to(&bytes, server.local_address()).await.unwrap();
    }
    let (dialed, accepted) = handshake(&server, ANY_NODE, &certificates.peer_tls()).await;
    assert!(dialed.is_ok() && accepted.is_ok());
    assert!(server.connections() <= 1);
}

#[tokio::test]
async fn an_address_in_use_is_named() {
    let certificates = TestCertificates::new();
    let first = certificates.listen(EndpointRole::Client);
    let tls = ServerTls::for_clients(&certificates.node, None).unwrap();
    let second = Endpoint::listen(first.local_address(), &tls, &key(), EndpointLimits::default());
    let Err(BindError::Bind { address, .. }) = second else { panic!("{second:?}") };
    assert_eq!(address, first.local_address());
    assert!(first.socket_buffers().receive > 0);
}

#[tokio::test]
async fn all_sockets_of_a_port_accept_and_no_second_endpoint_gets_the_port() {
    const CLIENTS: usize = 64;
    let certificates = TestCertificates::new();
    let tls = ServerTls::for_clients(&certificates.node, None).unwrap();
    let runtimes = vec![tokio::runtime::Handle::current(); 3];
    let listen =
        |address| Endpoint::listen_on(&runtimes, address, &tls, &key(), EndpointLimits::default());
    let server = listen(loopback()).unwrap();
    let client_tls = certificates.client_tls();
    let (mut sockets, mut open) = (Vec::new(), Vec::new());
    for _ in 0..CLIENTS {
        let client = Endpoint::dial_only(loopback(), EndpointRole::Client).unwrap();
        let accept = async {
            let accepts = server.sockets().map(|socket| Box::pin(socket.accept()));
            let (accepting, socket, _) = futures::future::select_all(accepts).await;
            sockets.push(socket);
            accepting.unwrap().complete().await.unwrap()
        };
        let dial = client.connect(server.local_address(), "127.0.0.1", &client_tls, PATIENCE);
        let (dialed, accepted) = tokio::join!(soon(dial), soon(accept));
        accepted.authenticated();
        open.push((dialed.unwrap(), accepted));
    }
    assert_eq!(sockets[..8], [0; 8]);
    assert!(sockets.contains(&1) && sockets.contains(&2), "{sockets:?}");
    assert!(matches!(listen(server.local_address()), Err(BindError::Bind { .. })));
    // The kernel now gives most packets of the first eight to other sockets.
    for (dialed, accepted) in open {
        dialed.close(CloseCode(7), "done");
        let closed = soon(accepted.closed()).await;
        assert!(closed.to_string().contains("done"), "{closed}");
    }
}
