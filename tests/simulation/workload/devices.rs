//! Devices: clients with an identifier that lose their power and start again, without a goodbye.
//!
//! Each sets a will, says that it is online, adds a topic that ends with its session, handles requests, and holds or waits
//! for a lock that they all share. After the last fault each starts once more. Half of them then die for good, and another
//! client records what the cluster says of all.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join_all, pending};
use quorate::client::{
    Client, ClientConfig, HandlerOptions, LockScope, Patience, RequestError, RequestOptions, Value,
};
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::simulated_host::Host;
use quorate::supervisor::Supervisor;
use quorate::transport::simulated::Network;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{CONNECT_PAUSE, Phase, Workload, over};
use crate::dice::Dice;
use crate::history::{DeviceEnd, Fleet, OFFLINE, ONLINE};

const DEVICES: u8 = 4;
/// The lock that all devices want, and the path whose requests they all handle.
const LOCK: &str = "d/lock";
const ASKED: &str = "d/ask";
/// Upper limits of a device's timers, in seconds.
const SILENCE_S_MAX: u64 = 3;
const RECONNECT_S_MAX: u64 = 4;
const WILL_DELAY_S_MAX: u64 = 4;
/// Time from the last death to the inspection: those timers, and the leader's duties on slow disks.
const INSPECTION_AFTER: Duration = Duration::from_secs(SILENCE_S_MAX + RECONNECT_S_MAX + 10);
/// Time limit of the inspection's lock and of each of its requests.
const INSPECTION_PATIENCE: Duration = Duration::from_secs(5);

impl Workload {
    /// The devices' program, until the run is over. It runs on the machine of the client that inspects them.
    pub(crate) async fn fleet(self, config: ClientConfig, network: Network, mut dice: Dice) {
        self.working.fetch_add(1, Ordering::Relaxed);
        let ends = (1..=DEVICES).map(|number| DeviceEnd::unknown(number, stays(number))).collect();
        self.recorder.write(|history| history.fleet = Some(Fleet::uninspected(ends)));
        let device = |number| {
            let config = config.clone().client_id(format!("device {number}"));
            Device { number, config, network: network.clone() }.until_calm(&self, dice.fork())
        };
        let staying = join_all((1..=DEVICES).map(device)).await;
        sleep(INSPECTION_AFTER).await;
        let fleet = inspect(&connect(&config).await).await;
        self.recorder.write(|history| history.fleet = Some(fleet));
        self.working.fetch_sub(1, Ordering::Relaxed);
        over(&mut self.phase.clone()).await;
        drop(staying);
    }
}

/// Whether a device is alive at the end of the run.
fn stays(device: u8) -> bool {
    device % 2 == 1
}

struct Device {
    number: u8,
    config: ClientConfig,
    network: Network,
}

/// A device from one start to the loss of its power, which is the drop.
struct Life {
    host: Host,
    network: Network,
    /// Whether a session has done all that the device does at its start.
    is_announced: watch::Receiver<bool>,
}

impl Drop for Life {
    fn drop(&mut self) {
        self.host.lose_power();
        self.network.unplug(self.host.address());
    }
}

impl Device {
    /// Lives and dies until the run is quiet, then starts a last time. Gives that life if the device stays.
    async fn until_calm(self, workload: &Workload, mut dice: Dice) -> Option<Life> {
        while *workload.phase.borrow() == Phase::Busy {
            let scope = if dice.percent(50) { LockScope::Session } else { LockScope::Connection };
            let life = self.start(&mut dice, Some(scope));
            sleep(Duration::from_millis(dice.within(100, 6_000))).await;
            drop(life);
            // Before the cluster has noticed the death, about when it does, or after the session has ended.
            sleep(Duration::from_millis(dice.within(1, 5_000))).await;
        }
        let lock = (!stays(self.number)).then_some(LockScope::Session);
        let mut life = self.start(&mut dice, lock);
        life.is_announced.wait_for(|is_announced| *is_announced).await.expect("the device runs");
        stays(self.number).then_some(life)
    }

    fn start(&self, dice: &mut Dice, lock: Option<LockScope>) -> Life {
        let address: IpAddr = [10, 2, 0, self.number].into();
        let host = Host::new(format!("device {}", self.number), address);
        let mut seconds = |least, most| Duration::from_secs(dice.within(least, most));
        let patience = Patience {
            silence: seconds(2, SILENCE_S_MAX),
            reconnect: seconds(0, RECONNECT_S_MAX),
            request: Duration::from_secs(10),
            ..Patience::default()
        };
        let (announced, is_announced) = watch::channel(false);
        let program = Program {
            number: self.number,
            config: self.config.clone().patience(patience),
            will_delay: seconds(0, WILL_DELAY_S_MAX),
            lock,
            announced,
        };
        host.enter(|| Supervisor::new("device").spawn("program", program.run()));
        Life { host, network: self.network.clone(), is_announced }
    }
}

/// What runs on a device.
struct Program {
    number: u8,
    config: ClientConfig,
    will_delay: Duration,
    /// The scope of its place at the shared lock, if it wants that.
    lock: Option<LockScope>,
    announced: watch::Sender<bool>,
}

impl Program {
    async fn run(self) {
        loop {
            let client = connect(&self.config).await;
            tokio::select! {
                () = self.stay_announced(&client) => {}
                () = answer(&client) => {}
                () = self.hold_lock(&client) => {}
            }
        }
    }

    /// Announces the device after each new connection, since its will may have been published; until the session ends.
    async fn stay_announced(&self, client: &Client) {
        let mut announced_at = None;
        while client.states().borrow().ended().is_none() {
            let connection = Some(client.statistics().reconnects);
            if announced_at != connection && self.announce(client).await.is_ok() {
                announced_at = connection;
                self.announced.send_replace(true);
            }
            sleep(2 * CONNECT_PAUSE).await;
        }
    }

    async fn announce(&self, client: &Client) -> Result<(), RequestError> {
        let [state, present] = topics_of(self.number);
        client.add_topic(&*state, TopicType::String).await?;
        client.set_will(&*state, OFFLINE, self.will_delay).await?;
        client.set(&*state, ONLINE).await?;
        let removal = [("REMOVAL", "when this session closes")];
        let specification = Specification::new(TopicType::String, removal).unwrap();
        client.add_topic(&*present, specification).await.map(drop)
    }

    /// Holds the lock, or waits for it, for ever.
    async fn hold_lock(&self, client: &Client) {
        let _held = match self.lock {
            Some(scope) => client.lock(LOCK, scope).await.ok(),
            None => None,
        };
        pending().await
    }
}

/// Answers requests for ever.
async fn answer(client: &Client) {
    loop {
        if let Ok(mut requests) = client.handle_requests(ASKED, HandlerOptions::default()).await {
            while let Some(request) = requests.next().await {
                request.respond(ONLINE);
            }
        }
        sleep(CONNECT_PAUSE).await;
    }
}

async fn connect(config: &ClientConfig) -> Client {
    loop {
        match Client::connect(config.clone()).await {
            Ok(client) => return client,
            Err(_) => sleep(CONNECT_PAUSE).await,
        }
    }
}

/// The topic with a device's state, and the one that ends with its session.
fn topics_of(device: u8) -> [String; 2] {
    ["state", "present"].map(|name| format!("d/{device}/{name}"))
}

async fn inspect(client: &Client) -> Fleet {
    let mut devices = Vec::new();
    for number in 1..=DEVICES {
        let [state, present] = topics_of(number);
        let state = client.get(&*state).await.ok().flatten();
        let state = match state.as_ref().and_then(|topic| topic.as_value()) {
            Some(Value::String(text)) => Some(text.to_owned()),
            _ => None,
        };
        let is_present = client.get(&*present).await.ok().map(|topic| topic.is_some());
        devices.push(DeviceEnd { number, is_alive: stays(number), state, is_present });
    }
    let lock = timeout(INSPECTION_PATIENCE, client.lock(LOCK, LockScope::Session)).await;
    let options =
        RequestOptions { timeout: Some(INSPECTION_PATIENCE), spread: true, response_type: None };
    let answers = join_all((0..2 * DEVICES).map(|_| client.request_with(ASKED, 0_i64, options)));
    let unanswered = answers.await.into_iter().find_map(Result::err).map(|error| error.to_string());
    Fleet { devices, is_lock_free: matches!(lock, Ok(Ok(_))), unanswered }
}
