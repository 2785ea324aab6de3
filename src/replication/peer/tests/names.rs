//! Peers that are known by host names, with a mock in place of the name servers.

use futures::FutureExt as _;
use tokio::sync::watch;

use super::*;
use quorate_runtime::resolver::{LOOK_UP_TIME_MAX, Resolver};

/// A member that advertises a host name, and has these seeds.
fn named(test: &TestMesh, options: &MemberOptions, seeds: &[&str], resolver: Resolver) -> Member {
    let settings = MeshSettings {
        advertise: NodeAddress::parse(&format!("{}.example:7", options.name)).ok(),
        seeds: seeds.iter().map(|seed| NodeAddress::parse(seed).unwrap()).collect(),
        ..test.settings(options)
    };
    let supervisor = Supervisor::new("mesh");
    let hello = Hello::new(name(options.name), options.nonce, options.incarnation);
    let (mesh, streams) = Mesh::start_with(settings, hello, resolver, &supervisor).unwrap();
    let echo = supervisor.group("echo");
    echo.spawn("echo", serve(echo.clone(), streams));
    Member { mesh, supervisor, echo }
}

fn silent_name_servers() -> Resolver {
    Resolver::new(|_| std::future::pending().boxed())
}

#[tokio::test]
async fn a_seed_is_reached_however_long_its_name_takes_and_the_search_lasts_until_then() {
    let test = TestMesh::new();
    let first = test.member("n1", &[]);
    let address = first.address();
    let (asked, mut questions) = watch::channel(0);
    let resolver = Resolver::new(move |_| {
        asked.send_modify(|count| *count += 1);
        tokio::time::sleep(Duration::from_secs(3)).map(move |()| vec![address]).boxed()
    });
    let seed = format!("n1.example:{}", address.port());
    let second = named(&test, &MemberOptions::new("n2", &[]), &[&seed], resolver);
    soon(questions.wait_for(|count| *count == 1)).await.unwrap();
    assert!(second.mesh.search_time() > LOOK_UP_TIME_MAX);
    second.reaches("n1").await;
    soon(async {
        while second.mesh.search_time() > LOOK_UP_TIME_MAX {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    first.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn the_address_that_worked_last_is_dialled_while_no_name_resolves() {
    let test = TestMesh::new();
    let first = named(&test, &MemberOptions::new("n1", &[]), &[], silent_name_servers());
    let seed = first.address().to_string();
    let second = named(&test, &MemberOptions::new("n2", &[]), &[&seed], silent_name_servers());
    first.reaches("n2").await;
    let listen = second.address();
    second.stop().await;
    soon(async {
        while std::net::UdpSocket::bind(listen).is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let options = MemberOptions { listen, incarnation: 2, ..MemberOptions::new("n2", &[]) };
    let second = named(&test, &options, &[], silent_name_servers());
    second.reaches("n1").await;
    first.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn peers_whose_names_lead_nowhere_find_each_other_through_a_third() {
    let test = TestMesh::new();
    let first = named(&test, &MemberOptions::new("n1", &[]), &[], silent_name_servers());
    let seed = first.address().to_string();
    let [second, third] = ["n2", "n3"]
        .map(|name| named(&test, &MemberOptions::new(name, &[]), &[&seed], silent_name_servers()));
    second.reaches("n3").await;
    first.stop().await;
    third.reaches("n2").await;
    second.stop().await;
    third.stop().await;
}
