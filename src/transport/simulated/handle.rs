//! Handles of a simulated network that `transport/` uses: an endpoint's socket, one end of a connection.

use std::fmt;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::Network;
use super::halves::{ReceiveHalf, SendHalf};
use super::stream::{Direction, wait};
use super::world::{
    Caller, Connection, ConnectionState, Listener, Pair, Payload, Side, Sort, World,
};
use crate::connection::CloseCode;
use crate::error::Closed;
use crate::profile::EndpointRole;
use quorate_runtime::simulated_host::Host;

/// The first port that is assigned for port 0.
const PORT_FIRST: u16 = 40_000;
/// TLS alert of a certificate that does not match.
const BAD_CERTIFICATE: u8 = 42;
/// Time for close frames to be delivered.
const CLOSE_DELAY: Duration = Duration::from_millis(5);

/// A socket; clones are the same one.
#[derive(Clone)]
pub(crate) struct Socket {
    bound: Arc<Bound>,
}

struct Bound {
    network: Network,
    address: SocketAddr,
    number: u64,
    host: Option<Host>,
}

/// A dialled connection that may not be established yet.
pub(crate) struct Dialed {
    end: End,
}

/// An incoming connection attempt.
#[derive(Debug)]
pub(crate) struct Incoming {
    end: End,
}

/// One end of a connection; clones are the same end.
#[derive(Clone)]
pub(crate) struct End {
    pub(super) held: Arc<Held>,
}

/// Ends the connection when it is dropped.
pub(super) struct Held {
    pub(super) network: Network,
    pub(super) id: u64,
    pub(super) side: Side,
}

impl Socket {
    /// Binds an address of the caller's host; `None` if it is in use.
    pub(crate) fn bind(
        network: &Network,
        mut address: SocketAddr,
        role: EndpointRole,
        names: Option<Vec<String>>,
    ) -> Option<Self> {
        let host = Host::current();
        if let Some(host) = &host
            && (address.ip().is_unspecified() || address.ip().is_loopback())
        {
            address.set_ip(host.address());
        }
        let (address, number) = network.with(|world| {
            if address.port() == 0 {
                let free = |port: &u16| {
                    !world.endpoints.contains_key(&SocketAddr::new(address.ip(), *port))
                };
                address.set_port((PORT_FIRST..u16::MAX).find(free)?);
            }
            if world.endpoints.contains_key(&address) {
                return None;
            }
            let number = world.number();
            let listener = Listener {
                number,
                role,
                host: host.clone(),
                listens: names.is_some(),
                names: names.unwrap_or_default(),
                incoming: std::collections::VecDeque::new(),
                wakers: Vec::new(),
            };
            world.endpoints.insert(address, listener);
            Some((address, number))
        })?;
        let bound = Bound { network: network.clone(), address, number, host };
        Some(Self { bound: Arc::new(bound) })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.bound.address
    }

    /// The next connection attempt; `None` once the socket is closed. Cancel-safe.
    pub(crate) async fn accept(&self) -> Option<Incoming> {
        poll_fn(|context| {
            self.bound.network.with(|world| {
                let Some(listener) = self.bound.listener(world) else { return Poll::Ready(None) };
                let Some(id) = listener.incoming.pop_front() else {
                    wait(&mut listener.wakers, context.waker());
                    return Poll::Pending;
                };
                Poll::Ready(Some(Incoming { end: self.bound.end(id, Side::Acceptor) }))
            })
        })
        .await
    }

    /// Dials; `names` are those in the caller's certificate.
    pub(crate) fn dial(
        &self,
        to: SocketAddr,
        role: EndpointRole,
        names: Vec<String>,
        server_name: &str,
    ) -> Option<Dialed> {
        let Bound { network, address, number, host } = &*self.bound;
        let id = network.with(|world| {
            self.bound.listener(world)?;
            let (host, names) = (host.clone(), names);
            let caller = Caller { host, address: *address, endpoint: *number, names };
            Some(world.dial(caller, role, to, server_name))
        })?;
        Some(Dialed { end: self.bound.end(id, Side::Dialer) })
    }

    /// Closes every connection of this socket, and the socket.
    pub(crate) fn close(&self, code: CloseCode, reason: &str) {
        let Bound { network, address, number, .. } = &*self.bound;
        network.with(|world| {
            if self.bound.listener(world).is_none() {
                return;
            }
            let of = |connection: &Connection, side| {
                let party = connection.parties.of(side);
                party.endpoint == *number
            };
            let ends: Vec<(u64, Side)> = world
                .connections
                .iter()
                .flat_map(|(id, connection)| {
                    let sides = [Side::Dialer, Side::Acceptor].into_iter();
                    sides.filter(|side| of(connection, *side)).map(|side| (*id, side))
                })
                .collect();
            for (id, side) in ends {
                world.close(id, side, code, reason);
            }
            if let Some(mut listener) = world.endpoints.remove(address) {
                world.to_wake.append(&mut listener.wakers);
            }
        });
    }

    pub(crate) fn stop_listening(&self) {
        self.bound.network.with(|world| {
            if let Some(listener) = self.bound.listener(world) {
                listener.listens = false;
            }
        });
    }

    pub(crate) async fn drained(&self) {
        tokio::time::sleep(CLOSE_DELAY).await;
    }
}

impl Bound {
    fn listener<'a>(&self, world: &'a mut World) -> Option<&'a mut Listener> {
        world.endpoints.get_mut(&self.address).filter(|listener| listener.number == self.number)
    }

    fn end(&self, id: u64, side: Side) -> End {
        End { held: Arc::new(Held { network: self.network.clone(), id, side }) }
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        self.network.with(|world| {
            if self.listener(world).is_some() {
                world.endpoints.remove(&self.address);
            }
        });
    }
}

impl Dialed {
    /// Waits for the end of the handshake. Dropping it cancels the dial.
    pub(crate) async fn established(self) -> Result<End, Closed> {
        self.end.opened().await?;
        Ok(self.end)
    }
}

impl Incoming {
    pub(crate) fn remote(&self) -> SocketAddr {
        self.end.remote()
    }

    /// Refuses the connection.
    pub(crate) fn refuse(self) {
        self.end.refuse(Closed::Refused);
    }

    /// Runs the handshake.
    pub(crate) async fn complete(self) -> Result<End, Closed> {
        let fits = self.end.with(|_, connection, _| {
            let Pair { dialer, acceptor } = &connection.parties;
            let name = &connection.server_name;
            // A name that is an IP address is not checked against certificates here.
            let known = name.parse::<std::net::IpAddr>().is_ok()
                || dialer.released
                || acceptor.names.contains(name);
            known
                && (connection.role == EndpointRole::Client
                    || !dialer.names.is_empty()
                    || dialer.released)
        });
        if fits != Some(true) {
            let reason = "the certificate does not fit".to_owned();
            let closed = Closed::Tls { alert: BAD_CERTIFICATE, reason };
            self.end.refuse(closed.clone());
            return Err(closed);
        }
        let Held { network, id, .. } = &*self.end.held;
        network.with(|world| world.post(*id, Side::Dialer, Payload::Accepted));
        self.end.opened().await?;
        Ok(self.end)
    }
}

impl End {
    /// Reads the connection, if it still exists.
    pub(super) fn with<T>(
        &self,
        look: impl FnOnce(&mut Vec<Waker>, &mut Connection, Side) -> T,
    ) -> Option<T> {
        let Held { network, id, side } = &*self.held;
        network.with(|world| {
            let World { connections, to_wake, .. } = world;
            connections.get_mut(id).map(|connection| look(to_wake, connection, *side))
        })
    }

    /// The usual time to the other end and back.
    pub(crate) fn rtt(&self) -> Duration {
        self.held.network.with(|world| {
            let conditions = &world.links.conditions;
            conditions.latency_min + conditions.latency_max + 2 * world.distance(self.held.id)
        })
    }

    /// Waits until the handshake is over.
    async fn opened(&self) -> Result<(), Closed> {
        self.poll(|party_is| match party_is {
            ConnectionState::Handshake => None,
            ConnectionState::Open => Some(Ok(())),
            ConnectionState::Over(closed) => Some(Err(closed.clone())),
        })
        .await
    }

    /// Waits until the state of this end gives an answer.
    async fn poll<T>(&self, mut answer: impl FnMut(&ConnectionState) -> Option<T>) -> T {
        poll_fn(|context| {
            let polled = self.with(|_, connection, side| {
                let party = connection.parties.of_mut(side);
                let answered = answer(&party.state);
                if answered.is_none() {
                    wait(&mut party.wakers, context.waker());
                }
                answered
            });
            match polled.unwrap_or_else(|| answer(&ConnectionState::Over(Closed::Here))) {
                Some(answered) => Poll::Ready(answered),
                None => Poll::Pending,
            }
        })
        .await
    }

    fn refuse(&self, closed: Closed) {
        let Held { network, id, side } = &*self.held;
        network.with(|world| {
            world.end(*id, *side, Closed::Here);
            world.post(*id, side.other(), Payload::Refused(closed));
        });
    }

    pub(crate) fn remote(&self) -> SocketAddr {
        let remote = self.with(|_, connection, side| connection.parties.of(side.other()).address);
        remote.unwrap_or_else(|| SocketAddr::from(([0, 0, 0, 0], 0)))
    }

    /// The names in the other side's certificate.
    #[cfg(feature = "server")]
    pub(crate) fn certificate_names(&self) -> Vec<String> {
        let names =
            self.with(|_, connection, side| connection.parties.of(side.other()).names.clone());
        names.unwrap_or_default()
    }

    async fn open(&self, sort: Sort) -> Result<u64, Closed> {
        poll_fn(|context| {
            let opened = self.with(|_, connection, side| {
                let permitted = *connection.parties.of_mut(side.other()).permits.of(sort);
                let party = connection.parties.of_mut(side);
                if let ConnectionState::Over(closed) = &party.state {
                    return Some(Err(closed.clone()));
                }
                if *party.open.of(sort) >= permitted {
                    wait(&mut party.wakers, context.waker());
                    return None;
                }
                *party.open.of(sort) += 1;
                let bits =
                    u64::from(side == Side::Acceptor) | (u64::from(sort == Sort::OneWay) << 1);
                let stream = (connection.next_stream << 2) | bits;
                connection.next_stream += 1;
                let mut directions = Pair::<Direction>::default();
                directions.of_mut(side).exists = true;
                directions.of_mut(side).sender.held = true;
                let back = directions.of_mut(side.other());
                back.exists = sort == Sort::TwoWay;
                back.announced = true;
                back.receiver.held = back.exists;
                connection.streams.insert(stream, directions);
                Some(Ok(stream))
            });
            match opened {
                None => Poll::Ready(Err(Closed::Here)),
                Some(None) => Poll::Pending,
                Some(Some(stream)) => Poll::Ready(stream),
            }
        })
        .await
    }

    async fn arrived(&self, sort: Sort) -> Result<u64, Closed> {
        poll_fn(|context| {
            let arrived = self.with(|_, connection, side| {
                let party = connection.parties.of_mut(side);
                let Some(stream) = party.arrived.of(sort).pop_front() else {
                    if let ConnectionState::Over(closed) = &party.state {
                        return Some(Err(closed.clone()));
                    }
                    wait(&mut party.wakers, context.waker());
                    return None;
                };
                if let Some(directions) = connection.streams.get_mut(&stream) {
                    directions.of_mut(side.other()).receiver.held = true;
                    let back = directions.of_mut(side);
                    back.sender.held = back.exists;
                }
                Some(Ok(stream))
            });
            match arrived {
                None => Poll::Ready(Err(Closed::Here)),
                Some(None) => Poll::Pending,
                Some(Some(stream)) => Poll::Ready(stream),
            }
        })
        .await
    }

    pub(crate) async fn open_two_way(&self) -> Result<(SendHalf, ReceiveHalf), Closed> {
        let stream = self.open(Sort::TwoWay).await?;
        Ok((SendHalf::new(self, stream), ReceiveHalf::new(self, stream)))
    }

    pub(crate) async fn open_one_way(&self) -> Result<SendHalf, Closed> {
        Ok(SendHalf::new(self, self.open(Sort::OneWay).await?))
    }

    pub(crate) async fn accept_two_way(&self) -> Result<(SendHalf, ReceiveHalf), Closed> {
        let stream = self.arrived(Sort::TwoWay).await?;
        Ok((SendHalf::new(self, stream), ReceiveHalf::new(self, stream)))
    }

    pub(crate) async fn accept_one_way(&self) -> Result<ReceiveHalf, Closed> {
        Ok(ReceiveHalf::new(self, self.arrived(Sort::OneWay).await?))
    }

    pub(crate) fn close(&self, code: CloseCode, reason: &str) {
        let Held { network, id, side } = &*self.held;
        network.with(|world| world.close(*id, *side, code, reason));
    }

    pub(crate) async fn closed(&self) -> Closed {
        self.poll(over).await
    }

    pub(crate) fn close_reason(&self) -> Option<Closed> {
        let reason = self.with(|_, connection, side| over(&connection.parties.of(side).state));
        reason.unwrap_or(Some(Closed::Here))
    }

    pub(crate) fn number(&self) -> usize {
        let side = usize::from(self.held.side == Side::Acceptor);
        usize::try_from(self.held.id).unwrap_or(usize::MAX / 2) * 2 + side
    }

    pub(crate) fn permit_streams(&self, count: u32) {
        self.with(|to_wake, connection, side| {
            let party = connection.parties.of_mut(side);
            *party.permits.of(Sort::TwoWay) = count;
            *party.permits.of(Sort::OneWay) = count;
            to_wake.append(&mut connection.parties.of_mut(side.other()).wakers);
        });
    }
}

fn over(state: &ConnectionState) -> Option<Closed> {
    match state {
        ConnectionState::Over(closed) => Some(closed.clone()),
        ConnectionState::Handshake | ConnectionState::Open => None,
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.network.with(|world| world.release(self.id, self.side));
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Socket({})", self.bound.address)
    }
}

impl fmt::Debug for End {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "End({} {:?})", self.held.id, self.held.side)
    }
}
