//! Sleeping devices: each opens a persistent MQTT session with two filters, and disconnects.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, sleep, timeout};

use crate::{output, runtime};
use quorate_client::{Client, ScriptOptions};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

use super::mqtt_device::{
    CONNECT, Connection, DISCONNECT, Refusal, SESSION_EXPIRY, connect_head, put_number_property,
    put_sized,
};

/// The root of the filters. No benchmark publishes below it.
const ROOT: &str = "quorate-absent";
/// Devices that are connected at a time. Their commands share log entries, and thus flushes.
const AT_ONCE: usize = 512;
/// The devices come from several addresses, because a node limits the logins in progress for each address.
const SOURCES: u32 = 8;
/// The sessions of `--absent` have several principals, so that the limits of one principal do not end the run.
const PRINCIPALS: u32 = 16;
const EXPIRY_S: u32 = 24 * 3_600;
/// How long a device tries to get its session.
const TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The reason codes Server unavailable and Server busy.
const TRANSIENT: [u8; 2] = [0x88, 0x89];

/// Devices with consecutive numbers. The device N has the client identifier `absent-N`.
#[derive(Debug, clap::Args)]
pub(crate) struct Crowd {
    /// The MQTT addresses of the nodes, on loopback.
    #[arg(long, required = true, num_args = 1..)]
    mqtt: Vec<SocketAddr>,
    /// The number of the first device.
    #[arg(long)]
    first: u32,
    /// The number of devices.
    #[arg(long)]
    count: u32,
    /// The name of a device's principal is this text, followed by the device's number modulo --principals.
    #[arg(long)]
    prefix: String,
    /// The number of principals.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    principals: u32,
    /// The password of all these principals.
    #[arg(long)]
    password: String,
    /// Resume existing sessions, and let all of them expire this many seconds after the start of the command.
    #[arg(long)]
    expire_in: Option<u32>,
}

pub(in crate::bench) fn run(crowd: &Crowd) -> anyhow::Result<ExitCode> {
    runtime::block_on(crowd.visit_all())??;
    Ok(ExitCode::DONE)
}

/// Adds the sessions of `--absent`, and their principals.
pub(super) async fn add(admin: &Client, mqtt: &[SocketAddr], count: u32) -> anyhow::Result<()> {
    output::note(format!("adding {count} disconnected sessions"));
    let secret = quorate_runtime::entropy::number().context("cannot draw a password")?;
    let crowd = Crowd {
        mqtt: mqtt.to_vec(),
        first: 0,
        count,
        prefix: "absent".to_owned(),
        principals: PRINCIPALS.min(count),
        password: format!("{secret:016x}"),
        expire_in: None,
    };
    let line = |number| super::principal_line(&crowd.principal(number), &crowd.password);
    let script: String = (0..crowd.principals).map(line).collect();
    let changed = admin.change_security(&script, ScriptOptions::default()).await;
    changed.context("cannot add the principals of the disconnected sessions")?;
    crowd.visit_all().await
}

impl Crowd {
    fn numbers(&self) -> Range<u32> {
        self.first..self.first.saturating_add(self.count)
    }

    fn principal(&self, number: u32) -> String {
        format!("{}{}", self.prefix, number % self.principals)
    }

    async fn visit_all(&self) -> anyhow::Result<()> {
        let now = Clock::system().now();
        let expiry = self.expire_in.map(|seconds| now + Duration::from_secs(seconds.into()));
        let progress = output::progress(Some(self.count.into()), "sessions");
        let visit = async |number| {
            let visited = timeout(TIMEOUT, self.visit_until_accepted(number, expiry)).await;
            visited
                .with_context(|| format!("no node accepted it in {} s", TIMEOUT.as_secs()))??;
            progress.inc(1);
            anyhow::Ok(())
        };
        let visits = futures::stream::iter(self.numbers()).map(visit).buffer_unordered(AT_ONCE);
        let visited = visits.try_collect::<()>().await;
        let done = progress.position();
        progress.finish_and_clear();
        visited.with_context(|| format!("a device failed after {done} of {} sessions", self.count))
    }

    async fn visit_until_accepted(
        &self,
        number: u32,
        expiry: Option<Instant>,
    ) -> anyhow::Result<()> {
        loop {
            let visited = self.visit(number, expiry).await;
            let refusal = visited.as_ref().err().and_then(anyhow::Error::downcast_ref::<Refusal>);
            if refusal.is_none_or(|refusal| !TRANSIENT.contains(&refusal.code)) {
                return visited;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Opens a session. With `expiry`, it resumes the session instead, and makes it end at that time.
    async fn visit(&self, number: u32, expiry: Option<Instant>) -> anyhow::Result<()> {
        let node = self.mqtt.get(number as usize % self.mqtt.len().max(1));
        let node = *node.context("no node serves MQTT")?;
        let source = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + number % SOURCES);
        let mut connection = Connection::new(source, node).await?;
        let mut connect = connect_head(&format!("absent-{number}"), 0, 0, EXPIRY_S);
        put_sized(&mut connect, self.principal(number).as_bytes());
        put_sized(&mut connect, self.password.as_bytes());
        connection.put(CONNECT, &connect);
        let mut disconnect = vec![0];
        if let Some(expiry) = expiry {
            ensure!(connection.accepted().await?, "the session absent-{number} does not exist");
            let left = expiry.saturating_duration_since(Clock::system().now());
            ensure!(left.as_secs() > 0, "--expire-in has passed; specify more seconds");
            put_number_property(&mut disconnect, SESSION_EXPIRY, u32::try_from(left.as_secs())?);
        } else {
            connection.subscribe(&[format!("{ROOT}/{number}/#"), format!("{ROOT}/all")]);
            connection.accepted().await?;
            connection.subscribed().await?;
        }
        connection.put(DISCONNECT, &disconnect);
        connection.finish().await
    }
}
