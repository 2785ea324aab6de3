//! The search for a node that gives a session.

use futures::FutureExt as _;

use super::*;
use quorate_runtime::resolver::Resolver;

#[tokio::test]
async fn wrong_credentials_and_unknown_authorities_fail_at_once() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let config = certificates.config(&[&node]).password("admin", "wrong");
    let refusing = async { node.next_client().await.refuse(ErrorCode::BadCredentials).await };
    let (failed, ()) = tokio::join!(soon(Client::connect(config)), refusing);
    let code = match failed {
        Err(ConnectFailed::Refused { code, .. }) => code,
        other => panic!("{other:?}"),
    };
    assert_eq!(code, ErrorCode::BadCredentials);

    let config = ClientConfig::new([node.address()], TestCertificates::new().authority);
    let accepting = async { node.endpoint.accept().await.unwrap().complete().await.is_err() };
    let (failed, refused) = tokio::join!(soon(Client::connect(config)), soon(accepting));
    assert!(refused && matches!(failed, Err(ConnectFailed::Unreachable { .. })), "{failed:?}");
}

#[tokio::test]
async fn the_port_for_nodes_is_named_as_such() {
    let certificates = TestCertificates::new();
    let node = certificates.port_for_nodes();
    let accepting = async { node.endpoint.accept().await.unwrap().complete().await.is_err() };
    let connecting = Client::connect(certificates.config(&[&node]));
    let (failed, refused) = tokio::join!(soon(connecting), soon(accepting));
    let text = failed.unwrap_err().to_string();
    assert!(refused && text.contains("this is not a client port"), "{text}");
}

/// `localhost` is `::1` first on most machines, and a node listens at 127.0.0.1.
#[tokio::test]
async fn all_addresses_of_a_name_are_tried_and_named() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap();
    let live = node.endpoint.local_address();
    let attempt = Duration::from_millis(500);
    let config = certificates.config(&[&node]).patience(Patience { attempt, ..patient() });
    let dialer = Dialer::new(ClientEndpoint::bind(&config.addresses).unwrap(), &config).unwrap();
    let failed = soon(dialer.reach_any("localhost:7", vec![silent, silent], &config)).await;
    let text = failed.unwrap_err().to_string();
    assert_eq!(
        text,
        format!("localhost:7: {silent}: no answer in time, {silent}: no answer in time")
    );
    let config = config.patience(patient());
    let accepting = async { node.endpoint.accept().await.unwrap().complete().await };
    let reaching = dialer.reach_any("localhost:7", vec![silent, live], &config);
    let (reached, known) = tokio::join!(soon(reaching), soon(accepting));
    assert!(reached.is_ok() && known.is_ok(), "{reached:?}");
}

#[tokio::test]
async fn a_waiting_client_reports_its_search() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let (sender, mut search) = watch::channel(Search::default());
    let config = certificates.config(&[&node]).patience(patient()).search(sender);
    let address = node.address();
    let hosting = async {
        soon(search.wait_for(|search| search.asked == [address.as_str()])).await.unwrap();
        node.host().await
    };
    let (client, served) = tokio::join!(soon(Client::connect(config)), hosting);
    let client = client.unwrap();
    soon(search.wait_for(|search| *search == Search::default())).await.unwrap();
    served.vanish();
    soon(search.wait_for(|search| search.asked.contains(&address))).await.unwrap();
    let _visit = node.host().await;
    soon(search.wait_for(|search| *search == Search::default())).await.unwrap();
    drop(client);
}

#[tokio::test]
async fn a_slow_look_up_is_awaited_and_its_answer_outlives_the_name_servers() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let live = node.endpoint.local_address();
    let attempt = Duration::from_secs(1);
    let mut config = certificates.config(&[&node]);
    config.addresses = vec![format!("localhost:{}", live.port())];
    config.patience = Patience { connect: Duration::ZERO, attempt, ..patient() };
    let mut dialer = Dialer::new(ClientEndpoint::bind_to(live.ip()).unwrap(), &config).unwrap();
    let (answer, answered) = watch::channel(false);
    dialer.resolver = Resolver::new(move |_| {
        let mut answered = answered.clone();
        if *answered.borrow() {
            return std::future::pending().boxed();
        }
        async move { answered.changed().await.map(|()| vec![live]).unwrap() }.boxed()
    });
    let waiting = tokio::time::timeout(attempt * 2, open(&dialer, &config)).await;
    assert!(waiting.is_err(), "the search continues: {waiting:?}");
    answer.send_replace(true);
    // The late answer is used, and no later look-up ever ends.
    config.patience = patient();
    let (opened, _served) = tokio::join!(soon(open(&dialer, &config)), node.host());
    assert!(opened.is_ok(), "{opened:?}");
    let plain =
        dialer.reach("ws://localhost:7", &config.patience(Patience { attempt, ..patient() })).await;
    assert!(matches!(plain, Err(AttemptFailed::LookUpPending { .. })), "{plain:?}");
}

/// A load balancer would lead every attempt from the same port to the same node.
#[tokio::test]
async fn after_a_refusal_the_client_dials_from_another_port_and_open_connections_stay() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let config = certificates.config(&[&node]).patience(patient());
    let shared = ClientEndpoint::bind(&config.addresses).unwrap();
    let connect = || soon(Client::connect_from(&shared, config.clone()));
    let (first, mut served) = tokio::join!(connect(), node.host());
    let balancing = async {
        let mut stuck = None;
        loop {
            let connection = node.connection().await;
            let source = connection.remote();
            if *stuck.get_or_insert(source) != source {
                return;
            }
            if let Some(mut client) = node.client_over(connection).await {
                client.refuse(ErrorCode::Inquorate).await;
            }
        }
    };
    tokio::select! {
        () = soon(balancing) => {}
        second = connect() => panic!("{second:?}"),
    }
    let first = first.unwrap();
    subscribe(&first, &mut served, "a").await;
    assert_eq!(first.statistics().reconnects, 0);
}

#[tokio::test]
async fn an_unanswered_handshake_is_repeated_from_another_port() {
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let config = ClientConfig::new([address], TestCertificates::new().authority);
    let source = async || silent.recv_from(&mut [0; 64]).await.unwrap().1;
    let moves = async {
        let first = source().await;
        while source().await == first {}
    };
    tokio::select! {
        () = soon(moves) => {}
        connected = Client::connect(config) => panic!("{connected:?}"),
    }
}
