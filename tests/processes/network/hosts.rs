//! Hosts of a test, each with a network of its own: namespaces that a bridge connects.
//!
//! Needs root and iproute2. Every namespace belongs to a process that sleeps in it, so none is left when the
//! test is killed.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::harness::{Owned, wait};

/// After this many seconds a namespace ends by itself.
const LIFETIME_S: &str = "1800";
/// A hardware address that no host has.
const NOBODY: &str = "02:00:00:00:00:01";

/// A namespace of networks, and one of mounts.
pub(crate) struct Namespace {
    sleeper: Owned,
}

impl Namespace {
    /// `None` where none can be made.
    fn new() -> Option<Self> {
        let mut command = Command::new("unshare");
        command
            .args(["--net", "--mount", "sleep", LIFETIME_S])
            .stdin(Stdio::null())
            .stderr(Stdio::null());
        let namespace = Self { sleeper: Owned(command.spawn().ok()?) };
        let own = fs::read_link("/proc/self/ns/net").ok()?;
        let is_apart = || fs::read_link(namespace.file()).is_ok_and(|it| it != own).then_some(());
        wait(Duration::from_secs(2), is_apart)?;
        Some(namespace)
    }

    fn pid(&self) -> u32 {
        self.sleeper.0.id()
    }

    fn file(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.pid()).into()
    }

    /// What its interface has sent so far, with all headers.
    pub(crate) fn sent_bytes(&self) -> u64 {
        let table = fs::read_to_string(format!("/proc/{}/net/dev", self.pid())).unwrap();
        table.split_once("eth0:").unwrap().1.split_whitespace().nth(8).unwrap().parse().unwrap()
    }

    /// A program that is to run in it.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--mount", "--target", &self.pid().to_string(), program]);
        command
    }

    /// Runs `work` on a thread that is in it, with a runtime of one thread.
    pub(crate) fn spawn<T, F>(&self, work: impl FnOnce() -> F + Send + 'static) -> JoinHandle<T>
    where
        T: Send + 'static,
        F: Future<Output = T>,
    {
        let file = File::open(self.file()).unwrap();
        std::thread::spawn(move || {
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(work())
        })
    }

    /// Runs lines of `ip` in it.
    fn ip(&self, lines: &str) -> bool {
        let mut command = self.command("ip");
        let mut ip = command.args(["-batch", "-"]).stdin(Stdio::piped()).spawn().unwrap();
        ip.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
        ip.wait().unwrap().success()
    }
}

/// The hosts 1, 2, 3, … and the bridge between them, on which the test's clients are.
pub(crate) struct Hosts {
    pub(crate) clients: Namespace,
    hosts: Vec<Namespace>,
}

impl Hosts {
    pub(crate) fn new(count: u8) -> Self {
        Self::build(count).expect("this test needs root and iproute2, to create network namespaces")
    }

    fn build(count: u8) -> Option<Self> {
        let clients = Namespace::new()?;
        let hosts: Vec<Namespace> = (0..count).map_while(|_| Namespace::new()).collect();
        let mut lines = "link set lo up\n".to_owned();
        // The second one is for hosts that are cut off together.
        for bridge in ["main", "cutoff"] {
            lines += &format!("link add {bridge} type bridge stp_state 0 mcast_snooping 0\n");
            lines += &format!("link set {bridge} up\n");
        }
        lines += "addr add 10.77.0.254/24 dev main\n";
        for (host, number) in hosts.iter().zip(1..) {
            let peer = host.pid();
            lines += &format!("link add h{number} type veth peer name eth0 netns {peer}\n");
            lines += &format!("link set h{number} master main up\n");
        }
        let is_built = hosts.len() == usize::from(count)
            && clients.ip(&lines)
            && hosts.iter().zip(1..).all(|(host, number)| {
                let address = address(number);
                host.ip(&format!(
                    "link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\n"
                ))
            });
        is_built.then_some(Self { clients, hosts })
    }

    pub(crate) fn host(&self, number: u8) -> &Namespace {
        &self.hosts[usize::from(number) - 1]
    }

    /// Lets every host look up names in this file.
    pub(crate) fn read_names_from(&self, file: &Path) {
        for host in &self.hosts {
            let mut mount = host.command("mount");
            let mounted = mount.arg("--bind").arg(file).arg("/etc/hosts").status().unwrap();
            assert!(mounted.success());
        }
    }

    /// Cuts these hosts off from the others and the clients. They still reach each other.
    pub(crate) fn cut_off(&self, hosts: &[u8]) {
        self.connect(hosts, "cutoff");
    }

    /// Undoes [`Self::cut_off`].
    pub(crate) fn reconnect(&self, hosts: &[u8]) {
        self.connect(hosts, "main");
    }

    fn connect(&self, hosts: &[u8], bridge: &str) {
        let lines: Vec<String> =
            hosts.iter().map(|host| format!("link set h{host} master {bridge}\n")).collect();
        assert!(self.clients.ip(&lines.concat()));
    }

    /// Loses everything that `from` sends to these hosts; what they send still arrives.
    pub(crate) fn silence(&self, from: u8, to: &[u8]) {
        let line = |to: &u8| {
            format!("neigh replace {} lladdr {NOBODY} dev eth0 nud permanent\n", address(*to))
        };
        assert!(self.host(from).ip(&to.iter().map(line).collect::<String>()));
    }

    /// Undoes [`Self::silence`].
    pub(crate) fn unsilence(&self, from: u8, to: &[u8]) {
        let line = |to: &u8| format!("neigh del {} dev eth0\n", address(*to));
        assert!(self.host(from).ip(&to.iter().map(line).collect::<String>()));
    }
}

/// The address of a host.
pub(crate) fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, host)
}
