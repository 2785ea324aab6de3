//! The world: machines, network and clock of one run, driven by one seed.

mod disks;
mod faults;
mod machine;
mod membership;
mod names;
mod pace;
mod sequences;
mod stops;
mod tears;
mod witness;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::clock::Clock;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::entropy;
use quorate::replication::NodeState;
use quorate::simulated_host::Host;
use quorate::transport::simulated::Network;
use tokio::runtime::{Builder, RngSeed};
use tokio::time::Instant;

pub(crate) use disks::Disks;
use faults::client_address;
pub(crate) use faults::{Faults, WRONG_CLOCK};
pub(crate) use machine::{
    ADMIN_PASSWORD, Machine, Plan, Seeds, address_of, authority, client_address_of,
};
use membership::Removal;
pub(crate) use names::NameServer;
pub(crate) use pace::Pace;
use witness::Witness;

use crate::history::{ClientId, Ending, Node, Recorder, Time};

/// The wall time at which every run begins.
const WALL_MS: u64 = 1_700_000_000_000;
/// Speed of the nodes' clocks, in hundredths.
const SPEEDS: (u64, u64) = (85, 115);

/// Interval at which the world is observed while it settles.
const REST_POLL: Duration = Duration::from_millis(100);
/// Observations of the nodes for each one of their logs, where these are kept for longer than that.
const OBSERVATIONS_PER_LOG: u64 = 10;
/// Between two readings of the logs on small disks: a full one purges entries some milliseconds after their commit.
const SMALL_LOG_POLL: Duration = Duration::from_millis(2);
/// Observations of the nodes for each check whether damage has been repaired.
const OBSERVATIONS_PER_CHECK: u64 = 20;

/// One run's world.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) network: Network,
    pub(crate) recorder: Recorder,
    pub(crate) machines: Vec<Machine>,
    pub(crate) random: Random,
    pub(crate) faults: Faults,
    pub(crate) witness: Witness,
    /// The member that is being removed, if any.
    removal: Option<Removal>,
    /// Number of clients that may exist, from the first on.
    pub(crate) clients: u16,
    observations: u64,
    /// There are no more faults.
    pub(crate) is_calm: bool,
    calm_since: Time,
    /// The stream that shows in the end that subscriptions work.
    pub(crate) probe: Option<(ClientId, u32)>,
    /// Unexpected events, and how often they occurred.
    pub(crate) trouble: BTreeMap<String, u64>,
}

/// The shape of a seed's world.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) nodes: u8,
    /// The first nodes form the cluster, and the others join it.
    pub(crate) founders: u8,
    /// Logs are purged and snapshots are taken within seconds.
    pub(crate) small_retention: bool,
    /// Entries in one request to a follower.
    pub(crate) request_entries: u64,
    pub(crate) seeds: Seeds,
    /// The nodes' wall clocks are wrong.
    pub(crate) wall_jumps: bool,
    /// The founders run an older version, of this feature level, until they are started again.
    pub(crate) older_level: Option<FeatureLevel>,
    /// A branch of the topics is not replicated.
    pub(crate) local_branch: bool,
    /// Workers of each node, each with its own fan-out.
    pub(crate) workers: u32,
    pub(crate) disks: Disks,
    pub(crate) pace: Pace,
}

/// Runs a world of this shape by this seed, in virtual time.
pub(crate) fn turn<T>(seed: u64, shape: Shape, live: impl AsyncFnOnce(World) -> T) -> T {
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .unwrap();
    entropy::seed_this_thread(Some(seed));
    let result = runtime.block_on(async {
        let mut random = Random::new(seed);
        let network = Network::new(random.next(), shape.pace.links);
        Network::install(Some(network.clone()));
        let started = Instant::now();
        let clock = Clock::starting_at(WALL_MS);
        let recorder = Recorder::new(move || {
            Time(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX))
        });
        let carrier = network.clone();
        #[expect(clippy::disallowed_methods, reason = "the network belongs to no host")]
        tokio::spawn(async move { carrier.run().await });
        let Shape { nodes, founders, small_retention, request_entries, seeds, .. } = shape;
        let Shape { wall_jumps, older_level, local_branch, workers, disks, pace, .. } = shape;
        recorder.write(|history| history.wall_ms = (!wall_jumps).then_some(WALL_MS));
        let plan = Plan {
            nodes,
            founders,
            clock,
            wall_jumps,
            pace,
            small_retention,
            keeps_log: false,
            request_entries,
            are_deadlines_short: false,
            seeds,
            older_level,
            local_branch,
            workers,
            disks,
            state_bytes: None,
            replica: None,
        };
        let mut machine = |k| {
            let speed = SPEEDS.0 + random.below(SPEEDS.1 - SPEEDS.0 + 1);
            Machine::new(Node(k), speed as u32, disks)
        };
        let machines = (1..=nodes).map(&mut machine).collect();
        let world = World {
            plan,
            network,
            recorder,
            machines,
            random,
            faults: Faults::none(),
            witness: Witness::default(),
            removal: None,
            clients: 0,
            observations: 0,
            is_calm: false,
            calm_since: Time(0),
            probe: None,
            trouble: BTreeMap::new(),
        };
        live(world).await
    });
    drop(runtime);
    Network::install(None);
    entropy::seed_this_thread(None);
    result
}

impl World {
    /// Powers on every machine that is off.
    pub(crate) fn start_all(&mut self) {
        for machine in self.machines.iter_mut().filter(|machine| !machine.is_on()) {
            machine.start(self.plan, &self.recorder);
        }
    }

    /// The machine that a client runs on.
    fn client_host(&mut self, client: ClientId) -> Host {
        self.clients = self.clients.max(client.0);
        Host::new(client.to_string(), client_address(client))
    }

    /// Runs a client's program on a separate machine.
    pub(crate) fn run_program(
        &mut self,
        client: ClientId,
        program: impl Future<Output = ()> + Send + 'static,
    ) {
        let host = self.client_host(client);
        let program = host.attach(program);
        #[expect(clippy::disallowed_methods, reason = "a program is no part of the product")]
        tokio::spawn(program);
    }

    /// How often each kind of fault began.
    pub(crate) fn faults_begun(&self) -> BTreeMap<&'static str, u64> {
        self.faults.begun.clone()
    }

    /// Lets time pass, so that no committed entry is purged unseen meanwhile.
    async fn sleep(&mut self, span: Duration) {
        let end = Instant::now() + span;
        // With little retention, large values and a state that shrinks cause purges as early as a full disk does.
        let has_ballast = self.plan.state_bytes.is_some() || self.plan.replica.is_some();
        let purges_early =
            self.plan.disks == Disks::Small || (has_ballast && self.plan.small_retention);
        while purges_early && Instant::now() < end {
            tokio::time::sleep_until(end.min(Instant::now() + SMALL_LOG_POLL)).await;
            for machine in &self.machines {
                self.witness.read_log(machine, &self.recorder);
            }
        }
        if Instant::now() < end {
            tokio::time::sleep_until(end).await;
        }
    }

    /// Observes every running node.
    pub(crate) fn observe(&mut self) {
        self.observations += 1;
        let per_log = if self.plan.small_retention { 1 } else { OBSERVATIONS_PER_LOG };
        for machine in &mut self.machines {
            self.witness.observe(machine, &self.recorder);
            if self.observations.is_multiple_of(per_log) {
                self.witness.read_log(machine, &self.recorder);
            }
            if let Some(running) = machine.running() {
                machine.tail = machine.tail.after(running.replication.consensus_status().committed);
                let state = match self.plan.disks {
                    Disks::Large => None,
                    Disks::Small => Some(running.replication.reported_state()),
                    Disks::LocalApart => Some(*running.replication.state().borrow()),
                };
                if state == Some(NodeState::ReadOnly) {
                    let text = format!("{} was read-only though its state fits", machine.node);
                    *self.trouble.entry(text).or_default() += 1;
                }
            }
            if machine.is_rotten && self.observations.is_multiple_of(OBSERVATIONS_PER_CHECK) {
                machine.is_rotten = machine.has_damage();
            }
        }
    }

    /// Waits, without faults, until everything has settled: all nodes serve and hold the same
    /// state, for at most `patience`. The oracles judge what does not settle.
    pub(crate) async fn settle(&mut self, patience: Duration, is_idle: impl Fn() -> bool) {
        let until = Instant::now() + patience;
        while Instant::now() < until && !(is_idle() && self.is_at_rest()) {
            self.sleep(REST_POLL).await;
            self.observe();
            self.end_due_faults().await;
        }
        let at_rest = self.is_at_rest();
        if !at_rest {
            self.trouble.insert(format!("no rest: {}", self.unsettled()), 1);
        }
        let nodes: Vec<Node> = self.machines.iter().map(|machine| machine.node).collect();
        self.observe();
        for machine in &self.machines {
            self.witness.observe_all(machine, at_rest, &self.recorder);
        }
        let at = self.recorder.now();
        let election_us = self.plan.pace.election().as_micros() as u64;
        let (calm_since, probe) = (self.calm_since, self.probe);
        let ending = Ending { calm_since, election_us, nodes, at, probe };
        self.recorder.write(|history| history.ending = Some(ending));
    }

    /// All nodes serve and have applied the same entries.
    fn is_at_rest(&self) -> bool {
        let mut applied = self.machines.iter().map(|machine| {
            let running = machine.running()?;
            let consensus_status = running.replication.consensus_status();
            (consensus_status.applied == consensus_status.committed)
                .then_some(consensus_status.applied)
        });
        match applied.next() {
            Some(Some(first)) => applied.all(|other| other == Some(first)),
            _ => false,
        }
    }

    /// Why it has not settled, as text.
    pub(crate) fn unsettled(&self) -> String {
        let one = |machine: &Machine| match machine.running() {
            Some(running) => {
                let state = *running.replication.state().borrow();
                format!("{} {state} {:?}", machine.node, running.replication.consensus_status())
            }
            None => format!("{} not started, life {}", machine.node, machine.life),
        };
        self.machines.iter().map(one).collect::<Vec<_>>().join("; ")
    }

    /// The nodes' addresses for clients.
    pub(crate) fn listen_addresses(&self) -> Vec<String> {
        self.machines.iter().map(|machine| client_address_of(machine.node)).collect()
    }
}

/// A seeded sequence: splitmix64.
#[derive(Debug, Clone)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed ^ 0x5157_0a1e)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }
}
