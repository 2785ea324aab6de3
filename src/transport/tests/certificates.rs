//! Who is trusted, and certificates as files.

use super::*;
use crate::tls::{ANY_NODE, check, node_name_in};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::TlsFiles;

const ALERT_UNKNOWN_CA: u8 = 48;
const ALERT_CERTIFICATE_REQUIRED: u8 = 116;
const ALERT_NO_APPLICATION_PROTOCOL: u8 = 120;

fn tls_alert(closed: &Closed) -> Option<u8> {
    match closed {
        Closed::Tls { alert, .. } => Some(*alert),
        _ => None,
    }
}

#[tokio::test]
async fn who_is_not_trusted_is_refused_by_name_of_the_fault() {
    let certificates = TestCertificates::new();
    let other = TestCertificates::new();
    let clients = certificates.listen(EndpointRole::Client);
    let peers = certificates.listen(EndpointRole::Peer);

    // A server under an untrusted authority.
    let untrusted = ClientTls::for_client(&other.authority, None).unwrap();
    let (dialed, accepted) = handshake(&clients, "127.0.0.1", &untrusted).await;
    let Err(ConnectError::Handshake { source, .. }) = dialed else { panic!("{dialed:?}") };
    assert_eq!(tls_alert(&source), Some(ALERT_UNKNOWN_CA));
    let Err(AcceptError::Handshake { source, .. }) = accepted else { panic!("{accepted:?}") };
    assert_eq!(tls_alert(&source), Some(ALERT_UNKNOWN_CA));

    // A certificate for another host.
    let (dialed, _) = handshake(&clients, "example.org", &certificates.client_tls()).await;
    assert!(matches!(dialed, Err(ConnectError::Handshake { .. })), "{dialed:?}");

    // The wrong role.
    let (dialed, _) = handshake(&clients, ANY_NODE, &certificates.peer_tls()).await;
    let Err(ConnectError::Handshake { source, .. }) = dialed else { panic!("{dialed:?}") };
    assert_eq!(tls_alert(&source), Some(ALERT_NO_APPLICATION_PROTOCOL));

    // No certificate on the peer port: the dialler may see the connection as open for a moment.
    let bare = ClientTls::without_certificate(&certificates.authority).unwrap();
    let (_, accepted) = handshake(&peers, ANY_NODE, &bare).await;
    let Err(AcceptError::Handshake { source, .. }) = accepted else { panic!("{accepted:?}") };
    assert_eq!(tls_alert(&source), Some(ALERT_CERTIFICATE_REQUIRED));

    // A peer of another cluster.
    let foreign = ClientTls::for_peer(&certificates.authority, &other.node).unwrap();
    let (_, accepted) = handshake(&peers, ANY_NODE, &foreign).await;
    let Err(AcceptError::Handshake { source, .. }) = accepted else { panic!("{accepted:?}") };
    assert!(tls_alert(&source).is_some(), "{source:?}");

    // A valid pair.
    let (dialed, accepted) = handshake(&peers, ANY_NODE, &certificates.peer_tls()).await;
    let names = accepted.unwrap().certificate_names();
    assert_eq!(node_name_in(&names), Some(NodeName::parse("n1").unwrap()));
    assert_eq!(node_name_in(&dialed.unwrap().certificate_names()).unwrap().as_str(), "n1");
    let alice =
        ClientTls::for_client(&certificates.authority, Some(&certificates.client_identity()))
            .unwrap();
    let (dialed, accepted) = handshake(&clients, "localhost", &alice).await;
    assert!(dialed.is_ok());
    assert_eq!(node_name_in(&accepted.unwrap().certificate_names()), None);
}

#[test]
fn certificates_are_stored_with_a_private_key_and_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let ca = make_ca("ca").unwrap();
    let (certificate, key) = certificate::paths(dir.path(), "ca");
    ca.store(&certificate, &key).unwrap();
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(std::fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    }
    assert!(matches!(ca.store(&certificate, &key), Err(TlsError::Write { .. })));
    let loaded = Pem::load(&certificate, &key).unwrap();
    let name = NodeName::parse("eu-1").unwrap();
    let node =
        make_node(&loaded, &name, &["10.0.0.7".to_owned(), "n1.example".to_owned()]).unwrap();
    let (certificate, key) = certificate::paths(dir.path(), "eu-1");
    node.store(&certificate, &key).unwrap();
    let names = Identity::load(&certificate, &key).unwrap().names();
    assert_eq!(names, ["eu-1.node.quorate", "node.quorate", "localhost", "n1.example"]);
    assert!(make_node(&loaded, &name, &["not a host".to_owned()]).is_err());

    let missing = dir.path().join("missing.pem");
    assert!(matches!(Authority::load(&missing), Err(TlsError::Read { .. })));
    assert!(matches!(Authority::load(&key), Err(TlsError::Pem { wanted: "certificate", .. })));
    let swapped = Identity::load(&certificate, &certificate);
    assert!(matches!(swapped, Err(TlsError::Pem { wanted: "private key", .. })));
    // A key of another certificate is found before anything listens.
    let other = make_node(&loaded, &name, &[]).unwrap();
    let mixed = Identity::from_pem(&node.certificate, &other.key);
    assert!(matches!(mixed, Err(TlsError::Unmatched { .. })), "{mixed:?}");
    // A key that the library cannot read, such as one on the curve P-521, is not called a mismatch.
    let unreadable = node.certificate.replace("CERTIFICATE", "PRIVATE KEY");
    let refused = Identity::from_pem(&node.certificate, &unreadable).unwrap_err().to_string();
    assert!(refused.contains("use ECDSA P-256"), "{refused}");
}

#[test]
fn certificates_for_browsers_are_short_lived_and_signed_by_the_authority_of_the_key() {
    let (now_ms, day_ms) = (1_790_000_000_000, 86_400_000);
    let (ca, other) = (make_ca("ca").unwrap(), make_ca("ca").unwrap());
    let hosts = ["n1.example", "10.0.0.7", "::1", "n1.example"].map(str::to_owned);
    // While an authority is replaced, its file has both.
    let both =
        Pem { certificate: other.certificate.clone() + &ca.certificate, key: ca.key.clone() };
    let web = certificate::make_web(&both, &hosts, now_ms).unwrap();
    let shown = Identity::from_pem(&web.certificate, &web.key).unwrap();
    assert!(shown.suits_browsers());
    assert_eq!(shown.hosts(), hosts[..3]);
    assert_eq!(shown.ends_at_ms(), Some(now_ms + 823 * day_ms));
    let mixed = Pem { certificate: other.certificate, key: ca.key.clone() };
    assert!(matches!(certificate::make_web(&mixed, &hosts, now_ms), Err(TlsError::Make { .. })));
    let none = certificate::make_web(&ca, &["not a host".to_owned()], now_ms);
    assert!(matches!(none, Err(TlsError::Name { .. })));

    let dir = tempfile::tempdir().unwrap();
    let node = make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
    let client = make_client(&ca, "alice").unwrap();
    let file = dir.path().join("all.pem");
    let all = [&both, &web, &node, &client].map(|one| one.certificate.as_str()).concat();
    std::fs::write(&file, all).unwrap();
    let found = certificate::summaries(&file).unwrap();
    let found: Vec<_> = found.iter().map(|one| (one.purpose, one.subject.as_str())).collect();
    use certificate::Purpose::{Authority, Client, Node, Web};
    assert_eq!(found[2..], [(Web, "n1.example"), (Node, "n1"), (Client, "alice")]);
    assert!(found[..2].iter().all(|(purpose, _)| *purpose == Authority));
}

#[tokio::test]
async fn files_are_checked_as_a_node_will_use_them() {
    let dir = tempfile::tempdir().unwrap();
    let name = NodeName::parse("n1").unwrap();
    let clock = Clock::system();
    let files = certificate::generated(dir.path(), &name).unwrap();
    check(&files, &name, &clock).unwrap();
    // The next start uses the same files; leftovers of an interrupted start do no harm.
    let before = std::fs::read(&files.key).unwrap();
    std::fs::create_dir(dir.path().join("tls.new")).unwrap();
    assert_eq!(certificate::generated(dir.path(), &name).unwrap(), files);
    assert_eq!(std::fs::read(&files.key).unwrap(), before);

    let n2 = NodeName::parse("n2").unwrap();
    assert!(matches!(check(&files, &n2, &clock), Err(TlsError::WrongNode { .. })));
    // Another authority of the same name.
    let other = make_ca("Quorate generated CA").unwrap();
    let foreign = TlsFiles { ca: dir.path().join("other.pem"), ..files.clone() };
    other.store(&foreign.ca, &dir.path().join("other.key")).unwrap();
    assert!(matches!(check(&foreign, &name, &clock), Err(TlsError::Untrusted { .. })));
    // A century from now.
    let late = Clock::starting_at(200 * 365 * 86_400_000);
    assert!(matches!(check(&files, &name, &late), Err(TlsError::Untrusted { .. })));
}

#[tokio::test]
async fn a_renewed_certificate_is_shown_by_what_listens_and_dials_already() {
    let (certificates, other) = (TestCertificates::new(), TestCertificates::new());
    let server = certificates.listen(EndpointRole::Client);
    let (refused, _) = handshake(&server, "127.0.0.1", &other.client_tls()).await;
    assert!(refused.is_err());
    certificates.node.renew(&other.node);
    let (accepted, _) = handshake(&server, "127.0.0.1", &other.client_tls()).await;
    accepted.unwrap();
    // Both sides of a peer connection; the dialling one existed before as well.
    let (peer, dialer) = (other.listen(EndpointRole::Peer), TestCertificates::new());
    let tls = ClientTls::for_peer(&other.authority, &dialer.node).unwrap();
    dialer.node.renew(&other.node);
    let client = Endpoint::dial_only(loopback(), EndpointRole::Peer).unwrap();
    let dial = client.connect(peer.local_address(), ANY_NODE, &tls, PATIENCE);
    let accept = async { peer.accept().await.unwrap().complete().await };
    let (dialed, accepted) = tokio::join!(soon(dial), soon(accept));
    dialed.unwrap();
    accepted.unwrap();
}

#[tokio::test]
async fn a_renewed_authority_judges_at_both_ends_of_peer_connections_that_are_made_then() {
    let (one, other) = (TestCertificates::new(), TestCertificates::new());
    let server = one.listen(EndpointRole::Peer);
    let tls = ClientTls::for_peer(&other.authority, &other.node).unwrap();
    let client = Endpoint::dial_only(loopback(), EndpointRole::Peer).unwrap();
    let connect = async || {
        let dial = client.connect(server.local_address(), ANY_NODE, &tls, PATIENCE);
        let accept = async { server.accept().await.unwrap().complete().await };
        let (dialed, accepted) = tokio::join!(soon(dial), soon(accept));
        (dialed.is_ok(), accepted.is_ok())
    };
    assert!(!connect().await.1);
    // The dialling end accepts the other's certificate, and is still refused itself.
    other.authority.renew(&one.authority);
    assert!(!connect().await.1);
    other.node.renew(&one.node);
    assert_eq!(connect().await, (true, true));
    one.authority.renew(&TestCertificates::new().authority);
    assert!(!connect().await.1);
}

#[test]
fn a_certificates_hosts_and_expiry_are_read() {
    let certificates = TestCertificates::new();
    for (host, is_covered) in
        [("localhost", true), ("127.0.0.1", true), ("::1", true), ("10.0.0.7", false), ("a", false)]
    {
        assert_eq!(certificates.node.covers(host), is_covered, "{host}");
    }
    // The first of January 2124.
    assert_eq!(certificates.node.ends_at_ms(), Some(4_859_740_800_000));
}

#[test]
fn a_certificate_names_one_node_or_none() {
    let names = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        node_name_in(&names).map(|name| name.as_str().to_owned())
    };
    assert_eq!(names(&["n1.node.quorate", "node.quorate", "localhost"]).as_deref(), Some("n1"));
    assert_eq!(names(&["node.quorate"]), None);
    assert_eq!(names(&["n1.node.quorate", "n2.node.quorate"]), None);
    assert_eq!(names(&["a.b.node.quorate"]), None);
    assert_eq!(names(&["n1node.quorate"]), None);
}
