//! Sessions: who gets one, and how it outlives its connections.

use std::time::Duration;

use bytes::BytesMut;
use futures::future::join_all;
use quorate::client::{Allowance, ClientConfig, ConnectFailed, RequestError, ScriptOptions, Value};
use quorate::config::settings::LimitSettings;
use quorate::domain::command::{CloseSession, Command, DetachSession, OpenSession, SetAnonymous};
use quorate::domain::effect::CloseReason;
use quorate::domain::id::{NodeId, Position, SessionId};
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::gateway::GatewayLimits;
use quorate::protocol::command::ClientCommand;
use quorate::protocol::delivery::{Event, EventMessage, NewValue};
use quorate::protocol::handshake::{Credentials, Hello, Resume, SessionlessRead, Verdict};
use quorate::protocol::read::{Answer, Fetch, Level, NewPassword, Query, Read};
use quorate::protocol::record::Target;
use quorate::protocol::server_message::Acknowledgement;
use quorate::protocol::{ClientMessage, ErrorCode, ServerMessage, VERSION, kind};
use quorate::replica::Retention;

use crate::harness::{Counter, Node, PATIENCE, path, resume_of, soon};
use crate::hostile::{Raw, command};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_forbids_anonymous_clients_overrides_the_rules() {
    let limits = GatewayLimits { refuses_anonymous: true, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    soon(node.client().await.set_anonymous(true)).await.unwrap();
    let anonymous = |mut config: ClientConfig| {
        config.credentials = Credentials::Anonymous;
        config
    };
    let refused = node.try_client(anonymous).await;
    let Err(ConnectFailed::Refused { code, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(code, ErrorCode::AnonymousRefused);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_credentials_are_refused_by_name() {
    let node = Node::start().await;
    for (principal, password) in [("admin", "wrong"), ("nobody", "wrong"), ("", "")] {
        let refused = node.try_client(|config| config.password(principal, password)).await;
        let Err(ConnectFailed::Refused { code, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!(code, ErrorCode::BadCredentials, "{principal}");
    }
    let anonymous = |mut config: ClientConfig| {
        config.credentials = Credentials::Anonymous;
        config
    };
    let refused = node.try_client(anonymous).await;
    let Err(ConnectFailed::Refused { code, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(code, ErrorCode::AnonymousRefused);
    let set = Command::SetAnonymous(SetAnonymous { allowed: true });
    soon(node.replication.propose(&set, PATIENCE)).await.unwrap();
    let nobody = node.try_client(anonymous).await.unwrap();
    assert_eq!(nobody.session_info().await.unwrap().roles, ["ANONYMOUS"]);
    nobody.close().await;
    let admin = node.try_client(|config| config).await.unwrap();
    let info = admin.session_info().await.unwrap();
    assert_eq!(info.principal, "admin");
    assert_eq!(info.session, admin.session());
    admin.close().await;
}

/// Sets the password of `admin` without a session.
async fn set_password(node: &Node, credentials: Credentials) -> Answer {
    let password = NewPassword { principal: "admin".to_owned(), password: "new".to_owned() };
    let query = Query::SetPassword(password);
    let read = Read { level: Level::Local, at_least: None, deadline_ms: None, query };
    let client = "raw".to_owned();
    let asked = SessionlessRead { version: VERSION, client, credentials, read };
    let mut raw = Raw::connect(node).await;
    raw.send(&ClientMessage::SessionlessRead(asked)).await;
    let reply = raw.until(|message| matches!(message, ServerMessage::ReadReply { .. })).await;
    let ServerMessage::ReadReply { reply, .. } = reply else { panic!("{reply:?}") };
    reply.answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_administrator_needs_no_session_to_set_a_password() {
    let node = Node::start().await;
    assert_eq!(set_password(&node, node.hello().credentials).await, Answer::Configured);
    node.try_client(|config| config.password("admin", "new")).await.unwrap().close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_without_a_session_is_refused_if_its_principal_is_changed_meanwhile() {
    let node = Node::start().await;
    let admin = node.client().await;
    let apply = |script| soon(admin.change_security(script, ScriptOptions::default()));
    let rules = "add principal \"eve\" \"secret\" [\"ADMINISTRATOR\"]\n\
        set authentication handlers [\"staff\" \"system\"]";
    apply(rules).await.unwrap();
    let mut staff = soon(admin.authenticator("staff")).await.unwrap();
    let (principal, password) = ("eve".to_owned(), "secret".to_owned());
    let eve = Credentials::Password { principal, password };
    let revoking = async {
        let asked = soon(staff.next()).await.unwrap();
        apply("remove principal \"eve\"").await.unwrap();
        let roles = vec!["ADMINISTRATOR".to_owned()];
        let allowance = Allowance { roles, ..Allowance::default() };
        // If it comes too late, on a busy machine, the node checks the password itself.
        soon(asked.allow(allowance)).await.unwrap();
    };
    let (answer, ()) = tokio::join!(set_password(&node, eve), revoking);
    let Answer::Refused { code, .. } = answer else { panic!("{answer:?}") };
    assert_eq!(code, ErrorCode::NotReady.number());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_session_takes_its_place_and_goes_on_with_its_numbers() {
    let node = Node::start().await;
    let writer = node.client().await;
    writer.add_topic(&path("r"), &Specification::plain(TopicType::String)).await.unwrap();

    let mut first = Raw::connect(&node).await;
    let welcome = first.welcome(&node.hello()).await;
    assert_eq!((welcome.epoch, welcome.last_request), (1, 0));
    first.send(&first.select(1, ">r")).await;
    first.until(|message| matches!(message, ServerMessage::Acknowledged(_))).await;

    // A second connection takes the session over; the first is told so.
    let mut second = Raw::connect(&node).await;
    let mut hello = node.hello();
    hello.resume = Some(resume_of(&welcome));
    let resumed = second.welcome(&hello).await;
    assert_eq!((resumed.session, resumed.epoch), (welcome.session, 2));
    assert_eq!(resumed.last_request, 1);
    assert!(matches!(resumed.verdict, Verdict::Reset { .. }), "{:?}", resumed.verdict);
    let closed = first.until(|message| matches!(message, ServerMessage::Close { .. })).await;
    assert!(matches!(closed, ServerMessage::Close { code: ErrorCode::TakenOver, .. }));

    // The number that was applied already is answered again, and not applied again.
    second.send(&second.select(1, ">r")).await;
    second.until(|message| matches!(message, ServerMessage::Acknowledged(_))).await;

    // The old secret opened the session once; now the new one does, and a wrong one never.
    let mut third = Raw::connect(&node).await;
    if let Some(resume) = &mut hello.resume {
        resume.secret = [9; 32];
    }
    let refused = third.refused(&hello).await;
    assert_eq!(refused.code, ErrorCode::WrongSecret.number());
    if let Some(resume) = &mut hello.resume {
        resume.session = SessionId(77);
    }
    let refused = Raw::connect(&node).await.refused(&hello).await;
    assert_eq!(refused.code, ErrorCode::NoSuchSession.number());
    writer.set(&path("r"), Value::String("on")).await.unwrap();
    writer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_sessions_read_only_if_the_administrator_lets_them_in() {
    let node = Node::start().await;
    let admin = node.client().await;
    admin.add_topic(&path("a"), &Specification::plain(TopicType::String)).await.unwrap();
    let anonymous = |mut config: ClientConfig| {
        config.credentials = Credentials::Anonymous;
        config
    };
    admin.set_anonymous(true).await.unwrap();
    let nobody = node.client_with(anonymous).await;
    let fetch = Fetch { selector: ">a".to_owned(), ..Fetch::default() };
    assert_eq!(nobody.fetch(fetch, Level::Local).await.unwrap().topics.len(), 1);
    nobody.subscribe(">a").await.unwrap();
    let plain = Specification::plain(TopicType::String);
    for refused in [
        nobody.set(&path("a"), Value::String("x")).await.map(drop),
        nobody.add_topic(&path("b"), &plain).await.map(drop),
        nobody.remove("?.*//").await.map(drop),
        nobody.set_anonymous(true).await,
        nobody.set_password("admin", "mine").await,
    ] {
        let Err(RequestError::Refused { code, text, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!(code, ErrorCode::PermissionDenied);
        assert!(text.contains("this needs the permission"), "{text}");
    }
    nobody.close().await;
    admin.set_anonymous(false).await.unwrap();
    assert!(node.try_client(anonymous).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_administrator_changes_passwords() {
    let node = Node::start().await;
    let admin = node.client().await;
    admin.set_password("admin", "other").await.unwrap();
    let unknown = admin.set_password("ann", "hers").await.unwrap_err();
    assert_eq!(unknown.code(), Some(ErrorCode::NoSuchPrincipal));
    admin
        .change_security("add principal \"ann\" \"first\"", ScriptOptions::default())
        .await
        .unwrap();
    admin.set_password("ann", "hers").await.unwrap();
    admin.set_password("ann", "").await.unwrap_err();
    assert!(node.try_client(|config| config).await.is_err(), "the old password");
    node.client_with(|config| config.password("admin", "other")).await.close().await;
    let ann = node.client_with(|config| config.password("ann", "hers")).await;
    ann.set_password("admin", "hers").await.unwrap_err();
    ann.close().await;
    admin.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_limits_of_a_session_are_those_of_the_settings() {
    let session_reconnect_timeout = Duration::from_secs(3);
    let limits = LimitSettings {
        session_in_flight: 4,
        session_queue_events: 4,
        session_reconnect_timeout,
        session_reconnect_timeout_max: Duration::from_secs(7),
        ..LimitSettings::default()
    };
    let node = Node::start_with(limits.into()).await;
    let mut raw = Raw::connect(&node).await;
    let told = raw.welcome(&node.hello()).await.limits;
    assert_eq!((told.in_flight_max, told.reconnect_timeout_ms), (4, 7_000));
    for (asked, given) in [(None, 3_000), (Some(5_000), 5_000), (Some(0), 0)] {
        let hello = Hello { reconnect_timeout_ms: asked, ..node.hello() };
        let told = Raw::connect(&node).await.welcome(&hello).await.limits;
        assert_eq!(told.reconnect_timeout_ms, given);
    }
    let mut together = BytesMut::new();
    (1..=8).for_each(|request| raw.select(request, ">a").put(&mut together));
    raw.send_bytes(together.freeze()).await;
    let shed = raw.until(|message| matches!(message, ServerMessage::Throttled { .. })).await;
    let ServerMessage::Throttled { first, code, .. } = shed else { panic!() };
    assert_eq!((first, code), (5, ErrorCode::Overloaded));
    // It reads no events: a few that are large make it lag.
    let lagged = Counter::of("quorate_sessions_lagged_total", "");
    let writer = node.client().await;
    writer.add_topic(&path("a"), &Specification::plain(TopicType::Binary)).await.unwrap();
    for number in 0..64 {
        let value = vec![number; 64 * 1024];
        soon(writer.set(&path("a"), Value::Binary(&value))).await.unwrap();
    }
    lagged.rises_by(1.0).await;
    writer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_cluster_refuses_a_lasting_session_and_names_the_limit() {
    let retention = Retention { state_bytes: Some(1 << 20), ..Retention::default() };
    let node =
        Node::start_in(tempfile::tempdir().unwrap(), GatewayLimits::default(), retention).await;
    let is_opened = async |session| {
        let open = Command::OpenSession(OpenSession {
            principal: "admin".to_owned(),
            reconnect_timeout_ms: 600_000,
            ..OpenSession::plain(SessionId(session), NodeId(77), 1)
        });
        !soon(node.replication.propose(&open, PATIENCE)).await.unwrap().0.is_rejected()
    };
    assert!(join_all((1..=4_096).map(is_opened)).await.contains(&false));
    let refused = Raw::connect(&node).await.refused(&node.hello()).await;
    assert_eq!(ErrorCode::from(refused.code), ErrorCode::TooManySessions);
    assert!(refused.text.contains("the limit session_bytes"), "{}", refused.text);
    let brief = Hello { reconnect_timeout_ms: Some(0), ..node.hello() };
    assert_eq!(Raw::connect(&node).await.welcome(&brief).await.limits.reconnect_timeout_ms, 0);
    for session in (1..=10).map(SessionId) {
        let close =
            Command::CloseSession(CloseSession { session, reason: CloseReason::ByController });
        soon(node.replication.propose(&close, PATIENCE)).await.unwrap();
    }
    let mut raw = Raw::connect(&node).await;
    assert_eq!(raw.welcome(&node.hello()).await.limits.reconnect_timeout_ms, 60_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_secret_that_was_given_for_the_same_one_is_good() {
    let node = Node::start().await;
    let first = Raw::connect(&node).await.welcome(&node.hello()).await;
    let resume =
        |secret| Hello { resume: Some(Resume { secret, ..resume_of(&first) }), ..node.hello() };
    // A client asks two nodes at once, and keeps what the first of them said.
    let kept = Raw::connect(&node).await.welcome(&resume(first.secret)).await;
    let late = Raw::connect(&node).await.welcome(&resume(first.secret)).await;
    assert_eq!((kept.epoch, late.epoch), (2, 3));
    let back = Raw::connect(&node).await.welcome(&resume(kept.secret)).await;
    assert_eq!(back.epoch, 4);
    let refused = Raw::connect(&node).await.refused(&resume(first.secret)).await;
    assert_eq!(refused.code, ErrorCode::WrongSecret.number());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_that_cannot_succeed_write_nothing_to_the_log() {
    let node = Node::start().await;
    let known = Raw::connect(&node).await.welcome(&node.hello()).await;
    let (first, session) = (node.replication.journal(), known.session);
    let mut applied = first.applied();
    let detached =
        |_: &u64| node.replication.view().session(session).unwrap().detached_at_ms().is_some();
    soon(applied.wait_for(detached)).await.unwrap();
    let before = node.replication.view().applied();
    for number in 0..20 {
        let (session, code) = match number % 2 {
            0 => (SessionId(number + 77), ErrorCode::NoSuchSession),
            _ => (known.session, ErrorCode::WrongSecret),
        };
        let resume = Resume { session, secret: [9; 32], ..resume_of(&known) };
        let hello = Hello { resume: Some(resume), ..node.hello() };
        let refused = Raw::connect(&node).await.refused(&hello).await;
        assert_eq!(refused.code, code.number());
    }
    assert_eq!(node.replication.view().applied(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_connection_detaches_its_session() {
    let node = Node::start().await;
    let mut raw = Raw::connect(&node).await;
    let welcome = raw.welcome(&node.hello()).await;
    assert_eq!(node.gateway.sessions(), 1);
    raw.cut();
    let mut applied = node.replication.journal().applied();
    let detached = applied.wait_for(|_| {
        let view = node.replication.view();
        view.session(welcome.session).is_some_and(|session| session.detached_at_ms().is_some())
    });
    soon(detached).await.unwrap();
    assert_eq!(node.gateway.sessions(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_is_cut_again_and_again_hears_every_event_once() {
    const COUNT: u64 = 3_500;
    let node = Node::start().await;
    let writer = node.client().await;
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    let topic = writer.add_topic(&path("r"), &off).await.unwrap().topic;
    let mut raw = Raw::connect(&node).await;
    let mut hello = node.hello();
    let mut welcome = raw.welcome(&hello).await;
    raw.send(&raw.select(1, ">r")).await;
    raw.until(|message| matches!(message, ServerMessage::Acknowledged(_))).await;

    let publish = async {
        let (mut publisher, mut answers) = writer.publisher(32);
        let mut taken = Vec::new();
        for number in 1..=COUNT {
            while publisher.is_full() {
                soon(answers.next_into(&mut taken)).await;
                taken.clear();
            }
            let value = Value::Int64(i64::try_from(number).unwrap());
            soon(publisher.send(&Target::Topic(topic), value, 0)).await.unwrap();
        }
    };
    let read = async {
        let (mut heard, mut newest, mut complete) = (0, Position::START, None);
        let mut connections = 0;
        while heard < COUNT {
            connections += 1;
            let mut events = raw.events().await;
            for frames in 1.. {
                let frame = soon(events.next()).await.unwrap().unwrap();
                let frame_kind = frame.kind;
                let message = EventMessage::decode(frame.kind, frame.body).unwrap();
                let EventMessage::Event { position, last, event } = message else { panic!() };
                match event {
                    Event::Value(NewValue { value: Some(value), .. }) if position > newest => {
                        heard += 1;
                        assert_eq!(value[..], heard.to_le_bytes(), "at {position}");
                    }
                    Event::Value(_) | Event::Initial { .. } | Event::Progress => {}
                    other => panic!("{other:?}"),
                }
                newest = newest.max(position);
                if last || frame_kind == kind::PROGRESS {
                    complete = Some(position);
                }
                if heard == COUNT || frames % 700 == 0 {
                    break;
                }
            }
            raw.cut();
            raw = Raw::connect(&node).await;
            hello.resume = Some(Resume { position: complete, ..resume_of(&welcome) });
            welcome = raw.welcome(&hello).await;
            let position = complete.unwrap();
            assert_eq!(welcome.verdict, Verdict::Continuous { position });
        }
        connections
    };
    let ((), connections) = tokio::join!(publish, read);
    assert!(connections > 3, "{connections}");
    writer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_goodbye_ends_the_session() {
    let node = Node::start().await;
    let mut raw = Raw::connect(&node).await;
    let welcome = raw.welcome(&node.hello()).await;
    raw.send(&ClientMessage::Goodbye).await;
    let closed = raw.until(|message| matches!(message, ServerMessage::Close { .. })).await;
    assert!(matches!(closed, ServerMessage::Close { code: ErrorCode::None, .. }));
    let mut hello = node.hello();
    hello.resume = Some(resume_of(&welcome));
    // The word of the end travels through the log.
    loop {
        let mut again = Raw::connect(&node).await;
        match soon(again.hello(&hello)).await {
            ServerMessage::Refused(refused) => {
                assert_eq!(refused.code, ErrorCode::NoSuchSession.number());
                return;
            }
            ServerMessage::Welcome(welcome) => {
                if let Some(resume) = &mut hello.resume {
                    resume.secret = welcome.secret;
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_answers_what_it_has_taken_before_it_ends_sessions() {
    let node = Node::start().await;
    let mut raw = Raw::connect(&node).await;
    let session = raw.welcome(&node.hello()).await.session;
    let mut commands = BytesMut::new();
    for request in 1..=1_000 {
        command(request, &ClientCommand::Unlisten { listener: 1 }).put(&mut commands);
    }
    raw.send_bytes(commands.freeze()).await;
    let answered = || node.replication.view().session(session).unwrap().answered().last();
    let taken = async {
        // They may be answered between two looks.
        while node.replication.consensus_status().unanswered == 0 && answered() == 0 {
            tokio::task::yield_now().await;
        }
    };
    soon(taken).await;
    let stopping = node.gateway.stop(PATIENCE);
    let listening = async {
        let mut answered = 0;
        loop {
            match raw.next().await.expect("a farewell") {
                ServerMessage::Acknowledged(all) => {
                    for one in all {
                        answered = match one {
                            Acknowledgement::Run { first_request, count, .. } => {
                                first_request + u64::from(count) - 1
                            }
                            Acknowledgement::One { request, .. } => request,
                        };
                    }
                }
                ServerMessage::Close { code, .. } => {
                    raw.cut();
                    return (answered, code);
                }
                _ => {}
            }
        }
    };
    let (_, (answered, code)) = tokio::join!(stopping, listening);
    assert_eq!(code, ErrorCode::Draining);
    // Nothing is applied for the session that it was not told of.
    let entry = node.replication.log().next_index() - 1;
    assert!(node.replication.applied(entry, PATIENCE).await);
    let view = node.replication.view();
    assert_eq!(view.session(session).unwrap().answered().last(), answered);
    assert!(answered > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_end_whose_sessions_changed_while_the_fan_out_was_overrun() {
    let front =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let node = Node::start_behind(front.handle()).await;
    let (mut detached, mut closed) = (Raw::connect(&node).await, Raw::connect(&node).await);
    let mut kept = Raw::connect(&node).await;
    let first = detached.welcome(&node.hello()).await;
    let second = closed.welcome(&node.hello()).await;
    kept.welcome(&node.hello()).await;

    // The gateway does not run while the log goes on, and the ring keeps one entry's events.
    let (release, held) = std::sync::mpsc::sync_channel::<()>(1);
    let (begun, begins) = tokio::sync::oneshot::channel();
    front.spawn(async move {
        let _ = begun.send(());
        let _ = held.recv();
    });
    soon(begins).await.unwrap();
    let (session, reason) = (second.session, CloseReason::ByController);
    for command in [
        Command::DetachSession(DetachSession { session: first.session, epoch: first.epoch }),
        Command::CloseSession(CloseSession { session, reason }),
        Command::SetAnonymous(SetAnonymous { allowed: true }),
    ] {
        soon(node.replication.propose(&command, PATIENCE)).await.unwrap();
    }
    release.send(()).unwrap();
    assert_eq!(detached.closed().await, ErrorCode::Inquorate);
    assert_eq!(closed.closed().await, ErrorCode::NoSuchSession);
    kept.send(&kept.select(1, ">a")).await;
    kept.until(|message| matches!(message, ServerMessage::Acknowledged(_))).await;
    drop(node);
    front.shutdown_background();
}
