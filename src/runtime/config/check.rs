//! Checks that concern several settings; what concerns one is in its row of the table.

use super::error::ConfigError;
use super::settings::{
    ClusterSettings, MqttSettings, NodeRole, NodeSettings, TlsFiles, TlsSettings,
};
use crate::memory::MemoryPlan;

/// Refuses settings that contradict each other; gives warnings of questionable ones.
pub(super) fn check(settings: &NodeSettings) -> Result<Vec<String>, ConfigError> {
    if settings.cluster.upstream.as_ref() == Some(&settings.name) {
        let fix = "specify another member, or remove the setting";
        return Err(value("cluster.upstream", &settings.name, "that is this node", fix));
    }
    check_members(&settings.cluster)?;
    let web = &settings.web;
    if web.certificate.is_some() != web.key.is_some() {
        return Err(ConfigError::Missing {
            key: if web.key.is_none() { "web.key" } else { "web.certificate" },
            fix: "a certificate for browsers needs its key; `quorate cert web` creates both",
        });
    }
    check_addresses(settings)?;
    if let (Some(receiver), false) = (&settings.telemetry.otlp, cfg!(feature = "otlp")) {
        let fix = "build it with `--features otlp`, or remove the setting";
        return Err(value(
            "telemetry.otlp",
            receiver,
            "this binary was built without tracing",
            fix,
        ));
    }
    Ok(warnings(settings))
}

/// Certificate, key and authority: all or none.
pub(super) fn tls_files(written: TlsSettings) -> Result<Option<TlsFiles>, ConfigError> {
    let missing = |key| ConfigError::Missing {
        key,
        fix: "[tls] needs ca, certificate and key; create them with `quorate cert`",
    };
    match (written.ca, written.certificate, written.key) {
        (None, None, None) => Ok(None),
        (Some(ca), Some(certificate), Some(key)) => Ok(Some(TlsFiles { ca, certificate, key })),
        (None, ..) => Err(missing("tls.ca")),
        (_, None, _) => Err(missing("tls.certificate")),
        (.., None) => Err(missing("tls.key")),
    }
}

fn check_members(cluster: &ClusterSettings) -> Result<(), ConfigError> {
    let (expect, seeds) = (cluster.expect, cluster.seeds.len());
    let is_alone = seeds == 0 && cluster.multicast.is_none();
    if is_alone && (expect != 1 || cluster.role == NodeRole::Replica) {
        return Err(ConfigError::Missing {
            key: "cluster.seeds",
            fix: "list the peer addresses of the cluster's other nodes",
        });
    }
    if let Some(upstream) = cluster.upstream.as_ref().filter(|_| cluster.role != NodeRole::Replica)
    {
        let fix = "set cluster.role = \"replica\", or remove this setting";
        return Err(value(
            "cluster.upstream",
            upstream,
            "a voter gets the log from the leader".to_owned(),
            fix,
        ));
    }
    // Otherwise two halves of the seeds could bootstrap two clusters.
    if expect > 0 && expect as usize * 2 <= seeds {
        return Err(value(
            "cluster.expect",
            expect,
            format!("more than half of the {seeds} seed addresses"),
            "raise expect, or list only the initial members as seeds",
        ));
    }
    Ok(())
}

fn check_addresses(settings: &NodeSettings) -> Result<(), ConfigError> {
    let (client, peer) = (settings.client.listen, settings.peer.listen);
    if client == peer && client.port() != 0 {
        return Err(value(
            "peer.listen",
            peer,
            "must differ from client.listen",
            "clients and peers need separate UDP ports",
        ));
    }
    let (http, web) = (settings.http.listen, settings.web.listen);
    if http == web && http.port() != 0 && settings.requires_web_port {
        return Err(value(
            "web.listen",
            web,
            "must differ from http.listen",
            "health checks and the web port need separate TCP ports",
        ));
    }
    check_mqtt_advertised(&settings.mqtt)?;
    let mut taken = vec![http, web];
    for (key, address) in settings.mqtt.addresses() {
        if taken.contains(&address) && address.port() != 0 {
            return Err(value(
                key,
                address,
                "another TCP listener of the node uses this address",
                "choose a free port",
            ));
        }
        taken.push(address);
    }
    if settings.web.plain && !web.ip().is_loopback() {
        return Err(value(
            "web.plain",
            true,
            format!("allowed only on loopback, but web.listen is {web}"),
            "remove the setting, or terminate TLS in a reverse proxy on this machine",
        ));
    }
    if settings.tls.is_some() {
        return Ok(());
    }
    let always = [("client.listen", client), ("peer.listen", peer), ("web.listen", web)];
    for (key, address) in always.into_iter().chain(settings.mqtt.addresses()) {
        if !address.ip().is_loopback() {
            return Err(value(
                key,
                address,
                "only loopback is allowed without [tls]",
                "create certificates with `quorate cert` and set them in [tls]",
            ));
        }
    }
    if settings.cluster.seeds.is_empty() && settings.cluster.multicast.is_none() {
        return Ok(());
    }
    Err(ConfigError::Missing {
        key: "tls.ca",
        fix: "nodes authenticate each other with certificates; create them with `quorate cert`",
    })
}

fn warnings(settings: &NodeSettings) -> Vec<String> {
    let mut warnings = Vec::new();
    let (expect, seeds) = (settings.cluster.expect, settings.cluster.seeds.len());
    if expect == 2 {
        warnings.push(
            "cluster.expect = 2: with two voters the loss of either stops the cluster; use 1 or 3"
                .to_owned(),
        );
    }
    if expect as usize > seeds.max(1) && settings.cluster.multicast.is_none() {
        warnings.push(format!(
            "cluster.expect = {expect} with {seeds} in cluster.seeds: the cluster is bootstrapped \
             once {expect} nodes have found each other; list them all"
        ));
    }
    let client = &settings.client;
    if client.listen.ip().is_unspecified() && client.advertise.is_none() {
        warnings.push(format!(
            "client.listen = {}: clients are given the address at which the other nodes see this node; set \
             client.advertise if clients reach it at a different address",
            client.listen
        ));
    }
    if !settings.http.listen.ip().is_loopback() {
        warnings.push(format!(
            "http.listen = {}: HTTP has no authentication; keep it behind a firewall",
            settings.http.listen
        ));
    }
    if let Some(address) = settings.mqtt.listen.filter(|address| !address.ip().is_loopback()) {
        warnings.push(format!(
            "mqtt.listen = {address}: passwords and messages are not encrypted; prefer mqtt.tls_listen"
        ));
    }
    if let Some(memory_bytes) = settings.limits.memory_bytes {
        let needed = MemoryPlan::of(&settings.limits).needed_bytes(&settings.limits);
        if needed > memory_bytes {
            warnings.push(format!(
                "limits.memory_bytes = {} MiB: a full node needs {} MiB and can run out of memory; give it more, or \
                 lower limits.state_bytes, limits.reader_bytes or limits.journal_bytes",
                memory_bytes >> 20,
                needed >> 20
            ));
        }
    }
    warnings
}

fn check_mqtt_advertised(mqtt: &MqttSettings) -> Result<(), ConfigError> {
    for (key, advertised, listen, fix) in [
        ("mqtt.advertise", &mqtt.advertise, mqtt.listen, "set mqtt.listen too"),
        ("mqtt.tls_advertise", &mqtt.tls_advertise, mqtt.tls_listen, "set mqtt.tls_listen too"),
    ] {
        let Some(address) = advertised else { continue };
        if listen.is_none() {
            return Err(value(key, address, "the node has no such port", fix));
        }
        if address.socket().is_some_and(|socket| socket.ip().is_unspecified()) {
            return Err(value(
                key,
                address,
                "no client can connect to this address",
                "specify the node's host",
            ));
        }
    }
    Ok(())
}

fn value(
    key: &'static str,
    value: impl ToString,
    limit: impl Into<String>,
    fix: &'static str,
) -> ConfigError {
    ConfigError::Value { key, value: value.to_string(), limit: limit.into(), fix }
}
