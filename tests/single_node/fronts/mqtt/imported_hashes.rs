//! Logins with the password hashes of Mosquitto.

use std::time::Duration;

use quorate::client::ScriptOptions;
use quorate::gateway::GatewayLimits;

use super::device::{Device, FIVE, Login, serve_mqtt};
use crate::harness::{Node, PATIENCE, soon};

const HASHES: &str = include_str!("../../../fixtures/mosquitto/hashes.txt");
const OWN_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$";

fn add_principal(user: &str) -> String {
    let hash = HASHES.lines().find_map(|line| line.strip_prefix(user)?.strip_prefix(':')).unwrap();
    format!("add principal \"{user}\" hash \"{hash}\" [\"TOPIC_CONTROL\"]\n")
}

#[tokio::test]
async fn the_first_login_replaces_an_imported_hash_and_changes_nothing_else() {
    // Passwords are checked at a low priority, which takes long on a busy machine.
    let limits = GatewayLimits { handshake_timeout: PATIENCE, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let users = ["sha512", "pbkdf2", "pbkdf2-long-salt", "argon2id"];
    let script = users.map(add_principal).concat();
    let version = soon(admin.change_security(&script, ScriptOptions::default())).await.unwrap();
    let is_replaced = |user: &str| {
        node.replication.view().configuration().password(user).unwrap().starts_with(OWN_HASH)
    };
    let login = |user, password| Login { user, password, ..FIVE };
    assert_eq!(Device::try_connect(address, login("pbkdf2", "open sesam")).await.1, 0x86);
    let mut devices = Vec::new();
    for user in users {
        assert!(!is_replaced(user), "{user}");
        devices.push(Device::connect(address, login(user, "open sesame")).await);
    }
    soon(async {
        while !users.into_iter().all(is_replaced) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(node.replication.view().configuration().security().version(), version);
    for (user, mut device) in users.into_iter().zip(devices) {
        assert_eq!(device.publish("door", "open", false).await, 0, "{user}");
        Device::connect(address, login(user, "open sesame")).await;
    }
    assert_eq!(Device::try_connect(address, login("pbkdf2", "open sesam")).await.1, 0x86);

    let costly = add_principal("costly");
    let refusal = soon(admin.change_security(&costly, ScriptOptions::default())).await.unwrap_err();
    assert!(refusal.to_string().contains("too much memory or time"), "{refusal}");
}
