//! A node scripted by a test, over the real transport on the loopback interface.

use std::future::Future;
use std::time::Duration;

use bytes::BytesMut;

use crate::{ClientConfig, Patience};
use quorate_model::id::{ClusterId, Index, Lineage, Position, SessionId, TopicId};
use quorate_model::node::name::NodeName;
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::delivery::{
    BulkBegin, BulkMessage, BulkPurpose, Event, EventMessage, NewValue,
};
use quorate_protocol::handshake::{
    Hello, NodeAddress, Refused, ResetReason, SessionLimits, Verdict, Welcome,
};
use quorate_protocol::read::{Answer, Query, Read, ReadReply};
use quorate_protocol::server_message::{Acknowledged, Acknowledgement};
use quorate_protocol::topic::WireSpecification;
use quorate_protocol::{ClientMessage, ErrorCode, ServerMessage};
use quorate_transport::certificate::{make_ca, make_node};
use quorate_transport::tls::{Authority, Identity, ServerTls};
use quorate_transport::{
    CloseCode, Connection, Endpoint, EndpointLimits, FrameReceiver, FrameSender, ResetKey,
};

/// Time limit of each step.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
pub(super) const SESSION: SessionId = SessionId(0x55);
pub(super) const LINEAGE: Lineage = Lineage(9);

pub(super) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.expect("a test step took too long")
}

/// A certificate authority and a node certificate under it.
pub(super) struct TestCertificates {
    pub(super) authority: Authority,
    identity: Identity,
}

impl TestCertificates {
    pub(super) fn new() -> Self {
        let ca = make_ca("test authority").unwrap();
        let node = make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
        Self {
            authority: Authority::from_pem(&ca.certificate).unwrap(),
            identity: Identity::from_pem(&node.certificate, &node.key).unwrap(),
        }
    }

    pub(super) fn node(&self, name: &'static str) -> Node {
        Node::listen(name, &ServerTls::for_clients(&self.identity, None).unwrap())
    }

    pub(super) fn port_for_nodes(&self) -> Node {
        Node::listen("n1", &ServerTls::for_peers(&self.identity, &self.authority).unwrap())
    }

    /// Most scripts expect no second session.
    pub(super) fn config(&self, nodes: &[&Node]) -> ClientConfig {
        ClientConfig::new(nodes.iter().map(|node| node.address()), self.authority.clone())
            .renew_session(false)
    }
}

/// Time limits for a machine that is busy with other tests: a silent node is detected late, but well
/// within a test's time limit.
pub(super) fn patient() -> Patience {
    Patience { unanswered: Duration::from_secs(30), heartbeat: PATIENCE * 2, ..Patience::default() }
}

/// A listener and its name.
pub(super) struct Node {
    name: &'static str,
    pub(super) endpoint: Endpoint,
}

impl Node {
    fn listen(name: &'static str, tls: &ServerTls) -> Self {
        let key = ResetKey::from_bytes([7; 32]);
        let loopback = "127.0.0.1:0".parse().unwrap();
        let endpoint = Endpoint::listen(loopback, tls, &key, EndpointLimits::default()).unwrap();
        Self { name, endpoint }
    }

    pub(super) fn address(&self) -> String {
        self.endpoint.local_address().to_string()
    }

    /// The next client that sends a hello. Connections without one are skipped: clients dial several
    /// nodes.
    pub(super) async fn next_client(&self) -> ServedClient {
        soon(async {
            loop {
                let connection = self.connection().await;
                if let Some(served) = self.client_over(connection).await {
                    return served;
                }
            }
        })
        .await
    }

    /// The next connection; nothing was read from it.
    pub(super) async fn connection(&self) -> Connection {
        soon(async {
            loop {
                if let Ok(connection) = self.endpoint.accept().await.unwrap().complete().await {
                    return connection;
                }
            }
        })
        .await
    }

    /// The client of this connection, its hello read; `None` if it sends none.
    pub(super) async fn client_over(&self, connection: Connection) -> Option<ServedClient> {
        let (sender, mut receiver) = connection.accept_bi().await.ok()?;
        let frame = receiver.next().await.ok()??;
        let Ok(ClientMessage::Hello(hello)) = ClientMessage::decode(frame.kind, frame.body) else {
            panic!("the first message is a hello")
        };
        let address = "127.0.0.1:1".into();
        let nodes = vec![NodeAddress { name: self.name.into(), address }];
        Some(ServedClient { node: self.name, nodes, connection, sender, receiver, hello })
    }

    /// The next client, welcomed to a new session.
    pub(super) async fn host(&self) -> ServedClient {
        let mut served = self.next_client().await;
        served.welcome(Verdict::Fresh, 0).await;
        served
    }
}

/// A client connected to a scripted node.
pub(super) struct ServedClient {
    node: &'static str,
    /// The addresses in the welcome.
    pub(super) nodes: Vec<NodeAddress>,
    pub(super) connection: Connection,
    sender: FrameSender,
    receiver: FrameReceiver,
    pub(super) hello: Hello,
}

impl ServedClient {
    pub(super) async fn send(&mut self, message: ServerMessage) {
        let mut frame = BytesMut::new();
        message.put(&mut frame);
        self.send_frame(frame).await;
    }

    async fn send_frame(&mut self, frame: BytesMut) {
        soon(self.sender.send_frames(frame.freeze())).await.unwrap();
    }

    pub(super) async fn welcome(&mut self, verdict: Verdict, last_request: u64) {
        self.welcome_within(verdict, last_request, 1_024).await;
    }

    /// With a reset for any reason, known or not.
    pub(super) async fn welcome_anew(&mut self, reason: u8, position: Position, last: u64) {
        let verdict = Verdict::Reset { reason: ResetReason::Asked, position };
        let mut frame = BytesMut::new();
        self.welcome_of(verdict, last, 1_024).put(&mut frame);
        // The last field: the variant 2 with a map, whose first field is the reason.
        let before = b"\x09\x82\x02\xa2\x00";
        let verdict = frame.windows(before.len()).rposition(|bytes| bytes == before);
        *frame.get_mut(verdict.unwrap() + before.len()).unwrap() = reason;
        self.send_frame(frame).await;
    }

    pub(super) async fn welcome_within(
        &mut self,
        verdict: Verdict,
        last_request: u64,
        in_flight_max: u32,
    ) {
        self.send(self.welcome_of(verdict, last_request, in_flight_max)).await;
    }

    fn welcome_of(&self, verdict: Verdict, last_request: u64, in_flight_max: u32) -> ServerMessage {
        let limits = SessionLimits {
            in_flight_max,
            reads_max: 16,
            value_bytes_max: 1 << 20,
            payload_bytes_max: 1 << 20,
            reconnect_timeout_ms: 60_000,
            beat_ms: self.hello.beat_ms,
        };
        ServerMessage::Welcome(Welcome {
            local: None,
            session: SESSION,
            epoch: 1,
            secret: self.secret(),
            last_request,
            lineage: LINEAGE,
            cluster: ClusterId(1),
            node: self.node.into(),
            nodes: self.nodes.clone(),
            limits,
            verdict,
        })
    }

    /// The secret that this node assigns: its name's last byte, repeated.
    pub(super) fn secret(&self) -> [u8; 32] {
        [*self.node.as_bytes().last().unwrap(); 32]
    }

    pub(super) async fn refuse(&mut self, code: ErrorCode) {
        self.refuse_as(code, Some(LINEAGE)).await;
    }

    /// Refuses as a node of this lineage; `None`: without a cluster and lineage.
    pub(super) async fn refuse_as(&mut self, code: ErrorCode, lineage: Option<Lineage>) {
        let refused = Refused {
            code: code.number(),
            text: String::new(),
            retry_ms: None,
            nodes: Vec::new(),
            cluster: lineage.map(|_| ClusterId(1)),
            lineage,
        };
        self.send(ServerMessage::Refused(refused)).await;
        // The client closes the connection after reading the refusal.
        soon(self.connection.closed()).await;
    }

    /// The next message from the client; pings are answered here.
    pub(super) async fn next(&mut self) -> ClientMessage {
        loop {
            let message = self.next_or_ping().await;
            let ClientMessage::Read { correlation, read: Ok(Read { query: Query::Ping, .. }) } =
                message
            else {
                return message;
            };
            self.answer(correlation, Answer::Pong).await;
        }
    }

    pub(super) async fn next_or_ping(&mut self) -> ClientMessage {
        let frame = soon(self.receiver.next()).await.unwrap().unwrap();
        ClientMessage::decode(frame.kind, frame.body).unwrap()
    }

    /// The numbers of the next `count` messages, all of which are commands or updates.
    pub(super) async fn numbers(&mut self, count: usize) -> Vec<u64> {
        let mut numbers = Vec::new();
        while numbers.len() < count {
            match self.next().await {
                ClientMessage::Update { request, .. } | ClientMessage::Command { request, .. } => {
                    numbers.push(request)
                }
                other => panic!("neither command nor update: {other:?}"),
            }
        }
        numbers
    }

    pub(super) async fn command(&mut self) -> (u64, ClientCommand) {
        match self.next().await {
            ClientMessage::Command { request, body } => {
                (request, ClientCommand::decode(&body).unwrap())
            }
            other => panic!("no command: {other:?}"),
        }
    }

    pub(super) async fn done(&mut self, first_request: u64, count: u32) {
        let first_index = Index::new(first_request, 0);
        let run = Acknowledgement::Run { first_request, first_index, count };
        self.send(ServerMessage::Acknowledged(vec![run])).await;
    }

    /// Acknowledges the next command; gives its number.
    pub(super) async fn accept(&mut self) -> u64 {
        let (request, _) = self.command().await;
        self.done(request, 1).await;
        request
    }

    pub(super) async fn refused(&mut self, request: u64, code: ErrorCode) {
        let result = Acknowledged::Refused(code);
        let one = Acknowledgement::One { request, index: Index(0), result };
        self.send(ServerMessage::Acknowledged(vec![one])).await;
    }

    pub(super) async fn answer(&mut self, correlation: u64, answer: Answer) {
        let reply = ReadReply { index: Index::new(1, 0), age_ms: 0, stale: false, answer };
        self.send(ServerMessage::ReadReply { correlation, reply }).await;
    }

    /// Opens the event stream.
    pub(super) async fn events(&self, after: Position) -> Events {
        let sender = soon(self.connection.open_uni()).await.unwrap();
        let mut events = Events { sender };
        events.put(&EventMessage::Begin { lineage: LINEAGE, after }).await;
        events
    }

    pub(super) async fn bulk(&self, bulk: u64, purpose: BulkPurpose) -> Bulk {
        self.bulk_at(bulk, purpose, at(1)).await
    }

    pub(super) async fn bulk_at(
        &self,
        bulk: u64,
        purpose: BulkPurpose,
        position: Position,
    ) -> Bulk {
        let sender = soon(self.connection.open_uni()).await.unwrap();
        let mut stream = Bulk { sender };
        let begin = BulkBegin { bulk, purpose, position };
        stream.put(&BulkMessage::Begin(begin)).await;
        stream
    }

    /// Drops the connection at once, without ending the streams.
    pub(super) fn vanish(self) {
        self.connection.close(CloseCode(1), "");
    }
}

/// An event stream.
pub(super) struct Events {
    sender: FrameSender,
}

impl Events {
    async fn put(&mut self, message: &EventMessage) {
        let mut frame = BytesMut::new();
        message.put(&mut frame);
        soon(self.sender.send_frames(frame.freeze())).await.unwrap();
    }

    pub(super) async fn event(&mut self, position: Position, event: Event) {
        self.put(&EventMessage::Event { position, last: true, event }).await;
    }

    /// For any reason, known or not.
    pub(super) async fn reset(&mut self, position: Position, reason: u8) {
        let event = Event::Reset { reason: ResetReason::Asked, lineage: LINEAGE };
        let mut frame = BytesMut::new();
        EventMessage::Event { position, last: true, event }.put(&mut frame);
        // The lineage follows it.
        let at = frame.len() - 9;
        *frame.get_mut(at).unwrap() = reason;
        soon(self.sender.send_frames(frame.freeze())).await.unwrap();
    }

    /// `last`: no later event has the same index.
    pub(super) async fn one(&mut self, position: Position, last: bool, event: Event) {
        self.put(&EventMessage::Event { position, last, event }).await;
    }

    /// As [`event`](Self::event), but gives up when the client reads no more.
    pub(super) async fn event_unless_full(&mut self, position: Position, event: Event) -> bool {
        let mut frame = BytesMut::new();
        EventMessage::Event { position, last: true, event }.put(&mut frame);
        let sent = self.sender.send_frames(frame.freeze());
        tokio::time::timeout(Duration::from_millis(500), sent).await.is_ok()
    }
}

/// A bulk stream.
pub(super) struct Bulk {
    sender: FrameSender,
}

impl Bulk {
    pub(super) async fn put(&mut self, message: &BulkMessage) {
        let mut frame = BytesMut::new();
        message.put(&mut frame);
        soon(self.sender.send_frames(frame.freeze())).await.unwrap();
    }

    pub(super) async fn item(&mut self, entry: u64, topic: u64, path: &str, value: &str) {
        self.put(&BulkMessage::Item {
            version: Index::new(entry, 0),
            topic: TopicId(topic),
            specification: json(),
            path: TopicPath::parse(path).unwrap(),
            value: Some(value.to_owned().into()),
            headers: Headers::none(),
        })
        .await;
    }

    pub(super) async fn end(mut self) {
        self.put(&BulkMessage::End { count: 0, more: false }).await;
        soon(self.sender.finish()).await.unwrap();
    }
}

pub(super) fn at(entry: u64) -> Position {
    Position { index: Index::new(entry, 0), ordinal: 0 }
}

pub(super) fn json() -> WireSpecification {
    WireSpecification { topic_type: 2, properties: [].into() }
}

pub(super) fn subscribed(topic: u64, path: &str) -> Event {
    let path = TopicPath::parse(path).unwrap();
    Event::Subscribed { topic: TopicId(topic), specification: json(), path }
}

pub(super) fn value(topic: u64, text: &str) -> Event {
    Event::Value(NewValue::plain(TopicId(topic), Some(text.to_owned().into())))
}
