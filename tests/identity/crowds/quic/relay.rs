//! A UDP relay that makes one client's network slow.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::task::JoinSet;

/// Timers are too coarse for a pause after every packet.
const STEP_BYTES: usize = 16 * 1024;
const PACKET_BYTES_MAX: usize = 6_000;

pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    carried: Arc<AtomicUsize>,
    _task: JoinSet<io::Result<()>>,
}

impl Relay {
    pub(crate) async fn start(node: &str, bytes_per_s: f64) -> io::Result<Self> {
        let to_client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let to_node = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        to_node.connect(node).await?;
        let address = to_client.local_addr()?;
        let carried = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&carried);
        let mut task = JoinSet::new();
        task.spawn(async move {
            to_client.connect(to_client.peek_sender().await?).await?;
            tokio::select! {
                ended = forward(&to_client, &to_node, bytes_per_s, &counter) => ended,
                ended = forward(&to_node, &to_client, bytes_per_s, &counter) => ended,
            }
        });
        Ok(Self { address, carried, _task: task })
    }

    pub(crate) fn carried_bytes(&self) -> usize {
        self.carried.load(Ordering::Relaxed)
    }
}

/// The socket's buffer serves as the queue, so excess packets are dropped as at a router.
async fn forward(
    from: &UdpSocket,
    to: &UdpSocket,
    bytes_per_s: f64,
    carried: &AtomicUsize,
) -> io::Result<()> {
    let mut packet = vec![0; PACKET_BYTES_MAX];
    loop {
        let mut step = 0;
        while step < STEP_BYTES {
            let length = from.recv(&mut packet).await?;
            carried.fetch_add(length, Ordering::Relaxed);
            step += to.send(packet.split_at(length).0).await?;
        }
        tokio::time::sleep(Duration::from_secs_f64(step as f64 / bytes_per_s)).await;
    }
}
