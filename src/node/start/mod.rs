//! Builds the parts of a node from the lowest to the highest.

pub(super) mod part_settings;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;

use self::part_settings::Disks;
use super::addresses::{
    await_addresses, client_addresses, listen_settings, spawn_addresses, web_addresses,
};
use super::archive::{self, ContinuousBackup};
use super::certificate::Certificate;
use super::directory::LockedDirectory;
use super::directory::commit_request::spawn_commit_requests;
use super::directory::password_request::spawn_password_requests;
use super::error::NodeError;
use super::health::{
    publish_local_log_opening, publish_waiting, spawn_health, why_clients_are_kept_out,
};
use super::remotes::spawn_remote_links;
use super::shutdown::spawn_quorum_duty;
use super::webhooks::Webhooks;
use super::{Environment, ListenAddresses, Network, Node, SimulatedNode, files};
use quorate_domain::node::address::{NodeAddress, WebAddress};
use quorate_gateway::{self as gateway, Gateway, GatewayLimits, ListenError, Logs, NodeFigures};
use quorate_mqtt::{MqttFront, MqttListener};
use quorate_replication::local::LocalLog;
use quorate_replication::{BootstrapSettings, Quorum, Replication, Timing, Waiting};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::{NodeSettings, OnQuorumLoss, StartWhen};
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;
use quorate_runtime::telemetry::health::Health;
use quorate_runtime::telemetry::prometheus::Recorder;
use quorate_transport::tls::{Authority, Identity, ServerTls};
use quorate_transport::{Endpoint, ResetKey};
use quorate_web::WebListener;
use quorate_web::probes::{self, Sources};

/// How long `/status` may take to query the other members.
const STATUS_PATIENCE: Duration = Duration::from_secs(2);

/// How long `/metrics` may wait for collectors; after that it shows what they counted before.
const COLLECTORS_PATIENCE: Duration = Duration::from_secs(2);

/// The values that a node takes from its settings and files, or from a simulation.
pub(super) struct Setup {
    pub(super) identity: Identity,
    /// The certificate for browsers.
    web: Identity,
    pub(super) authority: Authority,
    pub(super) bootstrap: BootstrapSettings,
    pub(super) timing: Timing,
}

impl Setup {
    /// Reads the files that the settings name, and follows the certificate's.
    fn from_files(
        settings: &NodeSettings,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> Result<Self, NodeError> {
        let (certificate, authority) = Certificate::load(settings, clock)?;
        let (identity, web) = (certificate.identity().clone(), certificate.web_identity().clone());
        certificate.follow(supervisor);
        let bootstrap = BootstrapSettings {
            admin_password: files::admin_password(settings)?,
            password_cost: argon2::Params::default(),
            anonymous: settings.security.anonymous.unwrap_or(false),
        };
        let timing = part_settings::timing(&settings.cluster);
        Ok(Self { identity, web, authority, bootstrap, timing })
    }

    fn simulated(settings: &NodeSettings, node: SimulatedNode) -> Self {
        let timing = Timing {
            request_entries: node.request_entries,
            are_deadlines_short: node.are_deadlines_short,
            ..part_settings::timing(&settings.cluster)
        };
        let SimulatedNode { identity, authority, bootstrap, .. } = node;
        Self { web: identity.clone(), identity, authority, bootstrap, timing }
    }
}

/// Builds the parts from the lowest to the highest.
pub(super) async fn build(
    settings: NodeSettings,
    environment: Environment,
    supervisor: &Supervisor,
    directory: Option<LockedDirectory>,
) -> Result<Node, NodeError> {
    let Environment { disk, clock, network, index } = environment;
    let clock = clock.for_node();
    let health = Health::starting(clock.now());
    let slot = match &network {
        Network::System { .. } => watch::Sender::new(None),
        Network::Simulated(node) => node.replication.clone(),
    };
    let waiting = Waiting::default();
    let figures: Arc<OnceLock<NodeFigures>> = Arc::default();
    let workers = match network {
        Network::System { .. } => {
            let workers = supervisor.with_workers(part_settings::workers(&settings))?;
            workers.poll_on_workers(settings.node.poll.0);
            workers
        }
        Network::Simulated(_) => {
            supervisor.with_workers_in_place(settings.node.workers.unwrap_or(1) as usize)
        }
    };
    let (setup, http) = match network {
        Network::System { recorder } => {
            archive::check(&settings.backup, &settings.dir)?;
            let setup = Setup::from_files(&settings, supervisor, clock)?;
            let collected = Arc::clone(&figures);
            let sources = sources(&health, recorder, collected, slot.subscribe(), &waiting, clock);
            let mut sources = Sources { names: own_names(&settings), ..sources };
            sources.proxies.proxy_protocol.clone_from(&settings.client.proxy_protocol);
            // The probes come first, so that they can say which other address is missing.
            await_addresses(&[("http.listen", settings.http.listen)], &waiting, clock).await;
            let http = probes::start(settings.http.listen, sources, supervisor).await?;
            let listen = listen_settings(&settings);
            tokio::select! {
                () = await_addresses(&listen, &waiting, clock) => {}
                never = publish_waiting(&health, &waiting, clock) => match never {},
            }
            (setup, Some(http))
        }
        Network::Simulated(node) => (Setup::simulated(&settings, *node), None),
    };
    let disks = Disks::measure(disk, index, &settings.dir);
    let of_replication = part_settings::replication(&settings, &setup, &disks, &waiting);
    let replication = tokio::select! {
        started = Replication::start(of_replication, supervisor, clock) => started?,
        never = publish_waiting(&health, &waiting, clock) => match never {},
    };
    replication.calls().use_workers(&workers);
    slot.send_replace(Some(replication.clone()));
    let local = open_local_log(&settings, &disks, &replication, &health, supervisor, clock).await?;
    let backup =
        ContinuousBackup::start(&settings.backup, &settings.dir, &replication, supervisor, clock)?;
    let (endpoint_cell, gateway_cell) = (Arc::new(OnceLock::new()), Arc::new(OnceLock::new()));
    let kept_out = why_clients_are_kept_out(
        setup.identity.clone(),
        Arc::clone(&endpoint_cell),
        Arc::clone(&gateway_cell),
        clock,
    );
    let mut damage = waiting.damage();
    spawn_health(supervisor, &replication, health.clone(), waiting, kept_out, clock);
    if settings.cluster.on_quorum_loss == OnQuorumLoss::Shutdown {
        spawn_quorum_duty(supervisor, &replication);
    }
    // If a damaged log prevents an election, the client port opens early, so that `cluster status` can name the remedy.
    let refusing = Box::pin(async {
        if damage.wait_for(Option::is_some).await.is_ok() {
            let endpoint =
                listen_for_clients(&settings, &setup, &replication, &endpoint_cell, &workers)?;
            gateway::refuse_clients(&endpoint, &replication, &damage).await;
        }
        Ok::<(), NodeError>(())
    });
    let generated_password = tokio::select! {
        biased;
        password = await_conditions(settings.client.start_when, &replication) => password,
        Err(error) = refusing => return Err(error),
    };
    let Ports { endpoint, web_listener, mqtt_listeners, listen_addresses, web_address } =
        Ports::open(&settings, &setup, http, &replication, &endpoint_cell, &workers).await?;
    let addresses = spawn_addresses(supervisor, &replication, client_addresses);
    warn_of_anonymous(settings.security.anonymous, &replication);
    if directory.is_some() {
        spawn_remote_links(&replication, &settings.dir, supervisor, clock);
        spawn_password_requests(&replication, &settings.dir, supervisor, clock);
        spawn_commit_requests(&replication, &settings.dir, supervisor);
    }
    let logs = Logs { replication: replication.clone(), local: local.clone() };
    let limits = GatewayLimits {
        mqtt: settings.mqtt.clone(),
        rebalance: settings.client.rebalance,
        refuses_anonymous: settings.security.anonymous == Some(false),
        files: part_settings::file_plan(),
        ..settings.limits.into()
    };
    let start = || {
        Gateway::start_with(endpoint, logs, &workers, clock, addresses, limits)
            .map(|gateway| (MqttFront::install(&gateway), gateway))
    };
    let (mqtt, gateway) = workers.on_worker(0, start).map_err(|_| NodeError::NoEntropy)?;
    let _first = figures.set(gateway.figures());
    gateway_cell.get_or_init(|| gateway.clone());
    gateway.show_settings(settings.to_json());
    let webhooks = Webhooks::default();
    if directory.is_some() {
        workers.on_worker(0, || webhooks.spawn(&gateway, &settings.dir));
    }
    let serves_browsers = web_listener.is_some();
    if let Some(listener) = web_listener {
        let nodes = spawn_addresses(supervisor, &replication, web_addresses);
        let origins = settings.web.origins.clone();
        workers.on_worker(0, || listener.serve(&gateway, nodes, origins));
    }
    for listener in mqtt_listeners {
        workers.on_worker(0, || listener.serve(&gateway, &mqtt));
    }
    if let Some(directory) = &directory {
        directory.write_ports(&listen_addresses, serves_browsers, supervisor)?;
    }
    if replication.awaited_level().is_some() {
        let (replication, web) = (replication.clone(), web_address.clone());
        supervisor.spawn_until_stop("announcement", async move {
            replication.serving().await;
            announce(&replication, &listen_addresses, web.as_ref());
        });
    } else {
        announce(&replication, &listen_addresses, web_address.as_ref());
    }
    Ok(Node {
        replication,
        local,
        gateway,
        webhooks,
        backup,
        supervisor: supervisor.clone(),
        directory,
        listen_addresses,
        web_address,
        generated_password,
        health,
    })
}

/// Opens the node's own log; `None` if all topics are replicated.
async fn open_local_log(
    settings: &NodeSettings,
    disks: &Disks,
    replication: &Replication,
    health: &Health,
    supervisor: &Supervisor,
    clock: Clock,
) -> Result<Option<LocalLog>, NodeError> {
    if settings.replication.topics.is_all() {
        return Ok(None);
    }
    let settings = part_settings::local_log(settings, disks, replication.member().id);
    let rights = gateway::session_rights(replication);
    let local = tokio::select! {
        biased;
        opened = LocalLog::open(settings, rights, supervisor, clock) => opened?,
        never = publish_local_log_opening(health, clock) => match never {},
    };
    replication.has_local_log(local.health().clone());
    if disks.are_one() {
        local.health().share_disk_with(replication.log_health());
    }
    Ok(Some(local))
}

/// The ports for clients, browsers and MQTT: open, and not served yet.
struct Ports {
    endpoint: Endpoint,
    web_listener: Option<WebListener>,
    mqtt_listeners: Vec<MqttListener>,
    listen_addresses: ListenAddresses,
    web_address: Option<WebAddress>,
}

impl Ports {
    /// Opens the ports, and publishes their addresses to the other members. `http` is the address of the probes; a
    /// simulated machine has none, and no port for browsers.
    async fn open(
        settings: &NodeSettings,
        setup: &Setup,
        http: Option<SocketAddr>,
        replication: &Replication,
        endpoint_cell: &OnceLock<Endpoint>,
        workers: &Supervisor,
    ) -> Result<Self, NodeError> {
        let endpoint = listen_for_clients(settings, setup, replication, endpoint_cell, workers)?;
        let client = endpoint.local_address();
        let web_listener = match http {
            Some(_) => listen_for_browsers(settings, &setup.web).await?,
            None => None,
        };
        let web_address = web_listener.as_ref().and_then(WebListener::address);
        let advertised_web = settings.web.advertise.clone().filter(|_| web_listener.is_some());
        replication.show_addresses(
            settings.client.advertise.clone().or_else(|| NodeAddress::from_socket(client)),
            http.and_then(NodeAddress::from_socket),
            advertised_web.or_else(|| web_address.clone()),
        );
        let listen_addresses = ListenAddresses {
            client,
            peer: replication.peer_address(),
            http: http.unwrap_or(settings.http.listen),
            web: web_listener.as_ref().map_or(settings.web.listen, WebListener::local_address),
        };
        let mqtt_listeners = listen_for_mqtt(settings, &setup.web).await?;
        Ok(Self { endpoint, web_listener, mqtt_listeners, listen_addresses, web_address })
    }
}

/// Opens the client port, unless `endpoint_cell` has it already.
fn listen_for_clients(
    settings: &NodeSettings,
    setup: &Setup,
    replication: &Replication,
    endpoint_cell: &OnceLock<Endpoint>,
    workers: &Supervisor,
) -> Result<Endpoint, NodeError> {
    if let Some(endpoint) = endpoint_cell.get() {
        return Ok(endpoint.clone());
    }
    let of_clients = settings.client.certificates.then_some(&setup.authority);
    let tls = ServerTls::for_clients(&setup.identity, of_clients)?;
    let limits = part_settings::client_endpoint(settings);
    let reset_key = ResetKey::from_bytes(replication.client_reset_key());
    let endpoint =
        Endpoint::listen_on(&workers.runtimes(), settings.client.listen, &tls, &reset_key, limits)?;
    Ok(endpoint_cell.get_or_init(|| endpoint).clone())
}

fn announce(replication: &Replication, addresses: &ListenAddresses, web: Option<&WebAddress>) {
    tracing::info!(
        event = event::NODE_SERVES,
        name = %replication.member().name,
        client = %addresses.client,
        peer = %addresses.peer,
        http = %addresses.http,
        web = web.map(WebAddress::as_str),
        "the node is serving clients"
    );
}

/// Opens the port for browsers. Without certificates in its settings the node is on loopback, and browsers would
/// only refuse the generated ones. `None` if the port is the default one and another program has it.
async fn listen_for_browsers(
    settings: &NodeSettings,
    identity: &Identity,
) -> Result<Option<WebListener>, NodeError> {
    let has_none = settings.tls.is_none() && settings.web.certificate.is_none();
    let is_plain = settings.web.plain || has_none;
    match WebListener::open(settings.web.listen, (!is_plain).then_some(identity)).await {
        Ok(listener) => Ok(Some(listener.advertised_as(settings.web.advertise.as_ref()))),
        Err(ListenError::Bind { address, source })
            if !settings.requires_web_port && source.kind() == ErrorKind::AddrInUse =>
        {
            let warning = format!(
                "web.listen is not set, and another program uses its default, {address}: the node runs \
                 without a web port; set web.listen to a free port"
            );
            tracing::warn!(event = event::SETTING_DOUBTFUL, warning, "setting");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Opens the ports for MQTT that the settings name.
async fn listen_for_mqtt(
    settings: &NodeSettings,
    identity: &Identity,
) -> Result<Vec<MqttListener>, NodeError> {
    let (mqtt, mut listeners) = (&settings.mqtt, Vec::new());
    for (key, address, identity) in
        [("mqtt.listen", mqtt.listen, None), ("mqtt.tls_listen", mqtt.tls_listen, Some(identity))]
    {
        let Some(address) = address else { continue };
        let opened = MqttListener::open(address, identity).await;
        listeners.push(opened.map_err(|error| NodeError::Mqtt { key, source: error.into() })?);
    }
    Ok(listeners)
}

/// Waits for what must hold before the client port opens. Returns the administrator's password if this
/// node has generated it.
async fn await_conditions(start_when: StartWhen, replication: &Replication) -> Option<String> {
    // A generated password is known only after the bootstrap was applied, and printed only once.
    if start_when.caught_up || replication.may_have_bootstrapped() {
        return replication.started().await;
    }
    if start_when.quorum {
        // An error: the node is stopping, and there is nothing to wait for.
        let mut quorum = replication.quorum();
        let _quorate = quorum.wait_for(|quorum| *quorum == Quorum::Quorate).await;
    }
    None
}

/// Warns when the file allows anonymous clients and the cluster's rules, which are in force, do not.
fn warn_of_anonymous(written: Option<bool>, replication: &Replication) {
    if written == Some(true) && !replication.view().configuration().anonymous() {
        let warning = "security.anonymous = true is used only when the cluster is formed; run \
             `quorate admin anonymous true` to allow anonymous clients";
        tracing::warn!(event = event::SETTING_DOUBTFUL, warning, "setting");
    }
}

/// The data sources of the probes: `/status` and `/safe-to-stop` ask replication once it has started.
fn sources(
    health: &Health,
    recorder: Option<Recorder>,
    figures: Arc<OnceLock<NodeFigures>>,
    replication: watch::Receiver<Option<Replication>>,
    waiting: &Waiting,
    clock: Clock,
) -> Sources {
    let (waiting, started) = (waiting.clone(), replication.clone());
    let stop_obstacle = Arc::new(move || -> probes::ObstacleFuture {
        let replication = started.borrow().clone();
        Box::pin(async move {
            match replication {
                Some(replication) => replication.fresh_stop_obstacle().await,
                // The node does not vote yet, so its stop takes nothing from the quorum.
                None => None,
            }
        })
    });
    let status = Arc::new(move || -> probes::StatusFuture {
        let replication = replication.borrow().clone();
        let waiting = waiting.now(clock);
        Box::pin(async move {
            match replication {
                Some(replication) => {
                    let status = replication.status(STATUS_PATIENCE).await;
                    gateway::node_status_json(&status, replication.reported_state())
                }
                None => gateway::waiting_json(waiting),
            }
        })
    });
    let collectors = Arc::new(move || -> probes::StatusFuture {
        let figures = figures.get().cloned();
        Box::pin(async move {
            match figures {
                Some(figures) => figures.exported(COLLECTORS_PATIENCE).await,
                // The node does not serve clients yet.
                None => String::new(),
            }
        })
    });
    Sources {
        health: health.clone(),
        stop_obstacle,
        recorder,
        collectors,
        status,
        names: Arc::default(),
        proxies: quorate_transport::TrustedProxies::default(),
    }
}

/// Names of the nodes in the settings.
fn own_names(settings: &NodeSettings) -> Arc<[String]> {
    let web = settings.web.advertise.as_ref().map(WebAddress::address);
    let others = [&settings.client.advertise, &settings.peer.advertise].into_iter().flatten();
    let addresses = others.chain(&settings.cluster.seeds).chain(web);
    addresses.map(|address| address.host().to_owned()).collect()
}
