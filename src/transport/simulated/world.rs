//! Endpoints, connections, and packets in flight.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::task::Waker;

use tokio::time::Instant;

use super::conditions::{LinkConditions, Links, Trace};
use super::stream::{Direction, Segment};
use crate::connection::CloseCode;
use crate::error::Closed;
use crate::profile::{
    CLIENT_IDLE_TIMEOUT, CLIENT_RECEIVE_WINDOW_BYTES, CLIENT_SEND_WINDOW_BYTES,
    CLIENT_STREAM_WINDOW_BYTES, CLIENT_STREAMS_MAX, EndpointRole, PEER_IDLE_TIMEOUT,
    PEER_RECEIVE_WINDOW_BYTES, PEER_SEND_WINDOW_BYTES, PEER_STREAM_WINDOW_BYTES, PEER_STREAMS_MAX,
    SERVER_STREAMS_MAX,
};
use quorate_runtime::simulated_host::Host;

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Dialer,
    Acceptor,
}

impl Side {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Dialer => Self::Acceptor,
            Self::Acceptor => Self::Dialer,
        }
    }
}

/// A value for each side.
#[derive(Debug, Default)]
pub(super) struct Pair<T> {
    pub(super) dialer: T,
    pub(super) acceptor: T,
}

impl<T> Pair<T> {
    pub(super) fn of(&self, side: Side) -> &T {
        match side {
            Side::Dialer => &self.dialer,
            Side::Acceptor => &self.acceptor,
        }
    }

    pub(super) fn of_mut(&mut self, side: Side) -> &mut T {
        match side {
            Side::Dialer => &mut self.dialer,
            Side::Acceptor => &mut self.acceptor,
        }
    }
}

/// A kind of stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    TwoWay,
    OneWay,
}

/// A number for each kind of stream.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PerSort<T> {
    two_way: T,
    one_way: T,
}

impl<T> PerSort<T> {
    pub(super) fn of(&mut self, sort: Sort) -> &mut T {
        match sort {
            Sort::TwoWay => &mut self.two_way,
            Sort::OneWay => &mut self.one_way,
        }
    }
}

/// One endpoint, by its address.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) number: u64,
    pub(super) role: EndpointRole,
    pub(super) host: Option<Host>,
    pub(super) names: Vec<String>,
    pub(super) listens: bool,
    /// Dials that were not accepted yet.
    pub(super) incoming: VecDeque<u64>,
    pub(super) wakers: Vec<Waker>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ConnectionState {
    Handshake,
    Open,
    Over(Closed),
}

/// The state of one end of a connection.
#[derive(Debug)]
pub(super) struct ConnectionEnd {
    pub(super) host: Option<Host>,
    pub(super) address: SocketAddr,
    pub(super) endpoint: u64,
    pub(super) names: Vec<String>,
    pub(super) state: ConnectionState,
    /// The code and reason with which it was closed.
    pub(super) close_frame: Option<(CloseCode, String)>,
    /// No handle of it is left.
    pub(super) released: bool,
    pub(super) last_received: Instant,
    /// Streams that it opened and that are not finished.
    pub(super) open: PerSort<u32>,
    /// Streams that the other side may open.
    pub(super) permits: PerSort<u32>,
    /// Bytes sent for which no credit has come back.
    pub(super) unread: usize,
    /// Streams that the other side opened and that were not accepted yet.
    pub(super) arrived: PerSort<VecDeque<u64>>,
    pub(super) wakers: Vec<Waker>,
}

/// The dialling client.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) host: Option<Host>,
    pub(super) address: SocketAddr,
    pub(super) endpoint: u64,
    pub(super) names: Vec<String>,
}

impl ConnectionEnd {
    fn new(caller: Caller, permitted: u32) -> Self {
        let Caller { host, address, endpoint, names } = caller;
        Self {
            host,
            address,
            endpoint,
            names,
            state: ConnectionState::Handshake,
            close_frame: None,
            released: false,
            last_received: super::now(),
            open: PerSort::default(),
            permits: PerSort { two_way: permitted, one_way: permitted },
            unread: 0,
            arrived: PerSort::default(),
            wakers: Vec::new(),
        }
    }
}

/// A connection, from the dial until both ends are gone.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) role: EndpointRole,
    pub(super) server_name: String,
    pub(super) parties: Pair<ConnectionEnd>,
    /// Directions by the sending side.
    pub(super) streams: BTreeMap<u64, Pair<Direction>>,
    pub(super) next_stream: u64,
}

/// A packet in flight to one end of a connection.
#[derive(Debug)]
pub(super) struct Packet {
    pub(super) connection: u64,
    pub(super) towards: Side,
    pub(super) payload: Payload,
}

#[derive(Debug)]
pub(super) enum Payload {
    Dial {
        again: bool,
    },
    Accepted,
    Refused(Closed),
    Established,
    /// The next segment of a stream.
    Segment(u64),
    Credit(u64, usize),
    StreamOver(Sort),
    Acknowledged(u64),
    Stop(u64, CloseCode),
    Close(CloseCode, String),
    /// The other side does not know this connection.
    Forgotten,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) links: Links,
    pub(super) trace: Trace,
    pub(super) endpoints: BTreeMap<SocketAddr, Listener>,
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) queue: BTreeMap<(Instant, u64), Packet>,
    /// Packets that wait at a cut link.
    pub(super) stalled: Vec<Packet>,
    numbers: u64,
    pub(super) to_wake: Vec<Waker>,
    /// A packet was sent that may be due before all others.
    pub(super) posted: bool,
}

/// Window of unread bytes of one stream.
pub(super) fn stream_window(role: EndpointRole) -> usize {
    match role {
        EndpointRole::Client => CLIENT_STREAM_WINDOW_BYTES as usize,
        EndpointRole::Peer => PEER_STREAM_WINDOW_BYTES as usize,
    }
}

/// Window of unread bytes of one direction of a connection.
pub(super) fn connection_window(role: EndpointRole) -> usize {
    match role {
        EndpointRole::Client => {
            CLIENT_RECEIVE_WINDOW_BYTES.min(CLIENT_SEND_WINDOW_BYTES as u32) as usize
        }
        EndpointRole::Peer => PEER_RECEIVE_WINDOW_BYTES.min(PEER_SEND_WINDOW_BYTES as u32) as usize,
    }
}

impl World {
    pub(super) fn new(seed: u64, conditions: LinkConditions) -> Self {
        Self {
            links: Links::new(seed, conditions),
            trace: Trace::new(super::now()),
            endpoints: BTreeMap::new(),
            connections: BTreeMap::new(),
            queue: BTreeMap::new(),
            stalled: Vec::new(),
            numbers: 0,
            to_wake: Vec::new(),
            posted: false,
        }
    }

    pub(super) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// What the packets of a connection take longer, by the distances of its hosts.
    pub(super) fn distance(&self, connection: u64) -> std::time::Duration {
        let parties = self.connections.get(&connection).map(|connection| &connection.parties);
        let ends = parties.into_iter().flat_map(|parties| [&parties.dialer, &parties.acceptor]);
        ends.filter_map(|end| self.links.distances.get(&end.address.ip())).sum()
    }

    /// Sends a packet.
    pub(super) fn post(&mut self, connection: u64, towards: Side, payload: Payload) {
        let due = super::now() + self.links.way() + self.distance(connection);
        self.post_at(due, Packet { connection, towards, payload });
    }

    pub(super) fn post_at(&mut self, due: Instant, packet: Packet) {
        let number = self.number();
        self.queue.insert((due, number), packet);
        self.posted = true;
    }

    /// Starts a connection and sends its dial.
    pub(super) fn dial(
        &mut self,
        dialer: Caller,
        role: EndpointRole,
        to: SocketAddr,
        server_name: &str,
    ) -> u64 {
        let id = self.connect(dialer, role, to, server_name);
        self.post(id, Side::Acceptor, Payload::Dial { again: false });
        let chance = self.links.conditions.duplication;
        if self.links.happens(chance) {
            self.links.counts.duplicated += 1;
            self.post(id, Side::Acceptor, Payload::Dial { again: true });
        }
        id
    }

    /// A dial from the address of `dialer`, which does not know of it.
    pub(super) fn dial_without_sender(
        &mut self,
        dialer: SocketAddr,
        role: EndpointRole,
        to: SocketAddr,
    ) -> u64 {
        let caller = Caller { host: None, address: dialer, endpoint: 0, names: Vec::new() };
        let id = self.connect(caller, role, to, "");
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.parties.dialer.state = ConnectionState::Over(Closed::Here);
            connection.parties.dialer.released = true;
        }
        id
    }

    fn connect(
        &mut self,
        dialer: Caller,
        role: EndpointRole,
        to: SocketAddr,
        server_name: &str,
    ) -> u64 {
        let id = self.number();
        let acceptor = Caller { host: None, address: to, endpoint: 0, names: Vec::new() };
        let (by_dialer, by_acceptor) = match role {
            EndpointRole::Client => (SERVER_STREAMS_MAX, CLIENT_STREAMS_MAX),
            EndpointRole::Peer => (PEER_STREAMS_MAX, PEER_STREAMS_MAX),
        };
        let parties = Pair {
            dialer: ConnectionEnd::new(dialer, by_dialer),
            acceptor: ConnectionEnd::new(acceptor, by_acceptor),
        };
        let connection = Connection {
            role,
            server_name: server_name.to_owned(),
            parties,
            streams: BTreeMap::new(),
            next_stream: 0,
        };
        self.connections.insert(id, connection);
        id
    }

    /// Ends one end of a connection and wakes everything that waits for it.
    pub(super) fn end(&mut self, id: u64, side: Side, closed: Closed) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let party = connection.parties.of_mut(side);
        if matches!(party.state, ConnectionState::Over(_)) {
            return;
        }
        party.state = ConnectionState::Over(closed);
        self.to_wake.append(&mut party.wakers);
        for directions in connection.streams.values_mut() {
            self.to_wake.append(&mut directions.of_mut(side).writers);
            self.to_wake.append(&mut directions.of_mut(side.other()).readers);
        }
    }

    /// Closes one end and informs the other.
    pub(super) fn close(&mut self, id: u64, side: Side, code: CloseCode, reason: &str) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let party = connection.parties.of_mut(side);
        if matches!(party.state, ConnectionState::Over(_)) {
            return;
        }
        party.close_frame = Some((code, reason.to_owned()));
        self.end(id, side, Closed::Here);
        self.post(id, side.other(), Payload::Close(code, reason.to_owned()));
    }

    /// No handle of this end is left: it is closed if it was not, and removed with the other.
    pub(super) fn release(&mut self, id: u64, side: Side) {
        self.close(id, side, CloseCode(0), "");
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.parties.of_mut(side).released = true;
        if connection.parties.of(side.other()).released {
            self.connections.remove(&id);
        }
    }

    /// Sends the next segment of a stream.
    pub(super) fn send(&mut self, id: u64, side: Side, stream: u64, segment: Segment) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let Some(directions) = connection.streams.get_mut(&stream) else { return };
        let (direction, towards, now) = (directions.of_mut(side), side.other(), super::now());
        let mut sent_at = direction.sent_at.map_or(now, |at| at.max(now));
        if let Some(rate) = self.links.rates.get(&connection.parties.of(towards).address.ip())
            && let Segment::Data(pieces) = &segment
        {
            let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
            sent_at += std::time::Duration::from_secs(bytes) / *rate;
            direction.sent_at = Some(sent_at);
        }
        direction.way.push_back(segment);
        let due = sent_at + self.links.way() + self.distance(id);
        self.post_at(due, Packet { connection: id, towards, payload: Payload::Segment(stream) });
    }

    pub(super) fn clear_rates(&mut self, now: Instant) {
        self.links.rates.clear();
        let streams = self.connections.values_mut().flat_map(|it| it.streams.values_mut());
        for directions in streams {
            (directions.dialer.sent_at, directions.acceptor.sent_at) = (None, None);
        }
        // A packet carries the oldest segment of its stream, so the order of the bytes is kept.
        for (key @ (due, _), packet) in std::mem::take(&mut self.queue) {
            let arrival =
                now + self.links.conditions.latency_max + self.distance(packet.connection);
            if due > arrival && matches!(packet.payload, Payload::Segment(_)) {
                self.post_at(arrival, packet);
            } else {
                self.queue.insert(key, packet);
            }
        }
    }

    pub(super) fn restore(&mut self, now: Instant) {
        self.links.restore();
        for packet in std::mem::take(&mut self.stalled) {
            // QUIC retries less and less often while nothing is answered.
            let late = std::time::Duration::from_millis(self.links.repetition());
            let due = now + self.links.way() + self.distance(packet.connection) + late;
            self.post_at(due, packet);
        }
    }

    /// Removes everything that a host held.
    pub(super) fn unplug(&mut self, host: IpAddr) {
        self.endpoints.retain(|address, _| address.ip() != host);
        let held: Vec<(u64, Side)> = self
            .connections
            .iter()
            .flat_map(|(id, connection)| {
                [Side::Dialer, Side::Acceptor]
                    .into_iter()
                    .filter(|side| connection.parties.of(*side).address.ip() == host)
                    .map(|side| (*id, side))
            })
            .collect();
        for (id, side) in held {
            self.end(id, side, Closed::Here);
        }
    }

    /// Ends connections after the idle timeout. A side that sends nothing but is running still counts as
    /// alive: it sends keep-alives, or acknowledges them.
    pub(super) fn end_silent(&mut self, now: Instant) {
        let mut silent = Vec::new();
        for (id, connection) in &mut self.connections {
            let patience = match connection.role {
                EndpointRole::Client => CLIENT_IDLE_TIMEOUT,
                EndpointRole::Peer => PEER_IDLE_TIMEOUT,
            };
            for side in [Side::Dialer, Side::Acceptor] {
                let (here, there) =
                    (connection.parties.of(side), connection.parties.of(side.other()));
                let (own, their) = (here.address.ip(), there.address.ip());
                let runs = |party: &ConnectionEnd| party.host.as_ref().is_none_or(Host::runs);
                if here.state != ConnectionState::Open || !runs(here) {
                    continue;
                }
                let beats = connection.role == EndpointRole::Peer
                    || side == Side::Acceptor
                    || !self.links.is_cut(own, their);
                let is_there = there.state == ConnectionState::Open && runs(there);
                let is_alive = is_there && beats && !self.links.is_cut(their, own);
                let here = connection.parties.of_mut(side);
                if is_alive {
                    here.last_received = now;
                } else if now.saturating_duration_since(here.last_received) > patience {
                    silent.push((*id, side));
                }
            }
        }
        for (id, side) in silent {
            self.links.counts.timed_out += 1;
            self.end(id, side, Closed::TimedOut);
        }
    }
}
