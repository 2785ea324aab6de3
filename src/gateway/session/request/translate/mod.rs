//! Turns requests of clients into commands: every text is parsed into a domain type here, once.

pub(crate) mod additions;
mod client_command;
pub(crate) mod idempotency;
mod queues;
pub(crate) mod transaction;

use std::collections::BTreeMap;

use bytes::Bytes;

use self::client_command::domain_command;
use crate::session::request_window::{Note, Selected};
use quorate_domain::command::step::Step;
use quorate_domain::command::{
    AcquireLock, AddTopic, AppendEvent, Command, CommandError, ControlSessions, EditEvent, Listen,
    OpenStream, PutBranchMapping, Refused, RemoveTopics, RequestKey, Select, SessionControl,
    SetByPath, SetOrAdd, SetTopic, Subscribe, Update, UpdateWith,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::limits;
use quorate_domain::machine::cost::{check_compiling, compiling_work, policies_work};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::Rejection;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::selector::Selector;
use quorate_domain::selector::compiling::{Prices, selector_work, specification_work};
use quorate_domain::session::locks::WRITER;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_domain::topic::value;
use quorate_domain::topic::value::TypedValue;
use quorate_domain::trees::BranchMapping;
use quorate_domain::work::Work;
use quorate_protocol::command::{ClientCommand, SessionControl as WireControl};
use quorate_protocol::server_message::Reply;
use quorate_protocol::topic::{WireAddition, WireSpecification, WireValue};
use quorate_protocol::{DecodeError, ErrorCode};
use quorate_runtime::clock::wall_time_text;

/// A command that is refused, however often it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InvalidRequest {
    pub(crate) code: ErrorCode,
    /// The explanation that the client is sent.
    pub(crate) text: String,
    /// The number and path of the step, if one step of a transaction is the reason.
    step: Option<(u16, String)>,
}

impl InvalidRequest {
    pub(crate) fn new(code: ErrorCode, text: impl ToString) -> Self {
        Self { code, text: text.to_string(), step: None }
    }

    /// The same refusal for a step of a transaction. A path that is too long is cut.
    pub(crate) fn at_step(self, step: u16, path: &str) -> Self {
        let path: String = path.chars().take(limits::PATH_BYTES_MAX).collect();
        let text = match self.text.as_str() {
            "" => format!("step {step} ({path})"),
            text => format!("step {step} ({path}): {text}"),
        };
        Self { code: self.code, text, step: Some((step, path)) }
    }

    /// The answer that the client is sent.
    pub(crate) fn into_reply(self) -> Reply {
        let (code, text) = (self.code.number(), self.text);
        match self.step {
            Some((step, path)) => Reply::StepRefused { code, text, step, path },
            None => Reply::Refused { code, text },
        }
    }

    /// The session lacks a permission.
    pub(crate) fn denied(denied: Denied) -> Self {
        Self::new(ErrorCode::PermissionDenied, denied)
    }

    /// The command that uses its number up.
    #[must_use]
    pub(crate) fn command(&self) -> Command {
        Command::Refused(Refused { code: self.code.number() })
    }
}

/// A well-formed command. The session's permission is checked before the expensive checks of [`finish`](Self::finish).
#[derive(Debug)]
pub(crate) struct ParsedCommand {
    pub(crate) command: Command,
    /// The bytes of an update record, which are passed on as they were received.
    record: Option<Bytes>,
    pub(crate) key: Option<Box<RequestKey>>,
}

/// A command that may be proposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckedCommand {
    /// Its bytes, as they are written to the log.
    pub(crate) bytes: Bytes,
    /// Kept by the session until the command is answered.
    pub(crate) note: Option<Note>,
    /// To compile its selector may take milliseconds, here and on every node that applies it.
    pub(crate) is_expensive: bool,
    /// The lowest feature level of a cluster whose log may contain it.
    pub(crate) feature_level: FeatureLevel,
}

/// Parses an update record.
///
/// # Errors
/// [`InvalidRequest`] names the reason.
pub(crate) fn update(record: Bytes) -> Result<ParsedCommand, InvalidRequest> {
    if RequestKey::split(&record).is_some() {
        return Err(InvalidRequest::new(ErrorCode::Undecodable, "not an update record"));
    }
    let command = Command::decode(record.clone()).map_err(|error| undecodable(&error))?;
    let value = match &command {
        Command::Update(Update { value, .. }) | Command::SetByPath(SetByPath { value, .. }) => {
            value
        }
        Command::SetOrAdd(set) if set.is_plain() => &set.value,
        Command::UpdateWith(UpdateWith { update, .. }) => update.value(),
        _ => return Err(InvalidRequest::new(ErrorCode::Undecodable, "not an update record")),
    };
    check_value(value)?;
    Ok(ParsedCommand { command, record: Some(record), key: None })
}

/// Parses any other command of a client.
///
/// # Errors
/// [`InvalidRequest`] names the reason.
pub(crate) fn command(
    asked: Result<ClientCommand, DecodeError>,
) -> Result<ParsedCommand, InvalidRequest> {
    let asked = asked.map_err(|error| InvalidRequest::new(ErrorCode::Undecodable, error))?;
    domain_command(asked).map(ParsedCommand::of)
}

impl ParsedCommand {
    pub(crate) fn of(command: Command) -> Self {
        Self { command, record: None, key: None }
    }

    /// Makes the remaining checks, and encodes the command. `work` gives the work that the cluster allows a command.
    ///
    /// # Errors
    /// [`InvalidRequest`] names the reason.
    pub(crate) fn finish(
        self,
        work: impl FnOnce() -> Work,
    ) -> Result<CheckedCommand, InvalidRequest> {
        let Self { command, record, key } = self;
        let feature_level = command.feature_level();
        if let Some(bytes) = record.filter(|_| key.is_none()) {
            return Ok(CheckedCommand { bytes, note: None, is_expensive: false, feature_level });
        }
        if compiling_work(&command, Prices::Current) > 0 {
            check_compiling(&command, work()).map_err(|_| too_expensive())?;
        }
        if let Command::PutBranchMapping(PutBranchMapping { branch, rows }) = &command {
            // To compile its filters may take milliseconds.
            BranchMapping::new(branch.clone(), rows)
                .map_err(|error| InvalidRequest::new(ErrorCode::InvalidBranchMapping, error))?;
        }
        let command = if key.is_none() { simplified(command) } else { command };
        let mut bytes = command.encode();
        if let Some(key) = key {
            bytes = key.wrap(&bytes);
        }
        check_length(&bytes)?;
        Ok(CheckedCommand {
            note: note(&command, &bytes),
            bytes,
            is_expensive: is_expensive(&command),
            feature_level,
        })
    }
}

/// The JSON protocol and HTTP have no update records. Such a record has the same result as a plain `SetTopic`, and nodes apply it
/// without copying their state.
fn simplified(command: Command) -> Command {
    match command {
        Command::SetTopic(SetTopic { path, specification: None, constraint, value })
            if constraint == Constraint::unconstrained() =>
        {
            Command::SetByPath(SetByPath { path, value })
        }
        other => other,
    }
}

fn note(command: &Command, bytes: &Bytes) -> Option<Note> {
    Some(match command {
        Command::Select(Select { selector, select: true, .. })
        | Command::Subscribe(Subscribe { wanted: Some((selector, _)), .. }) => {
            Note::ChangesInterest(Some(Selected {
                sessions: Vec::new(),
                selector: selector.clone(),
            }))
        }
        Command::Select(_) | Command::Subscribe(_) | Command::Listen(_) | Command::Unlisten(_) => {
            Note::ChangesInterest(None)
        }
        Command::ControlSessions(ControlSessions {
            sessions,
            control: SessionControl::Select { selector, select: true, .. },
        }) => {
            let sessions = sessions.iter().copied().collect();
            Note::SelectsForOthers(Selected { sessions, selector: selector.clone() })
        }
        Command::AcquireLock(AcquireLock { name, .. }) if name.as_str().starts_with(WRITER) => {
            Note::AsksForTopics(name.to_string())
        }
        Command::AppendEvent(AppendEvent { path, timestamp_ms: Some(at), .. }) => {
            Note::Explained(Rejection::EventTooEarly, format!("{} in {path}", wall_time_text(*at)))
        }
        Command::EditEvent(EditEvent { path, original, .. }) => {
            Note::Explained(Rejection::NoSuchEvent, format!("event {original} of {path}"))
        }
        Command::PatchTopic(patch) => Note::Patch(patch.patch.clone()),
        Command::Transact(_) => Note::Transaction(bytes.clone()),
        _ => return None,
    })
}

fn is_expensive(command: &Command) -> bool {
    match command {
        // A dot in a level of a filter, as in Sparkplug's `spBv1.0`, is escaped and needs no regular expression.
        Command::Subscribe(Subscribe { wanted: Some((selector, _)), .. }) => {
            !Selector::is_quick(&selector.replace(r"\.", "."))
        }
        Command::Select(Select { selector, .. })
        | Command::Listen(Listen { selector, .. })
        | Command::ControlSessions(ControlSessions {
            control: SessionControl::Select { selector, .. },
            ..
        })
        | Command::RemoveTopics(RemoveTopics { selector, .. }) => !Selector::is_quick(selector),
        Command::AddTopic(AddTopic { specification, .. })
        | Command::SetTopic(SetTopic { specification: Some(specification), .. })
        | Command::OpenStream(OpenStream { specification: Some(specification), .. }) => {
            specification.removal().is_some_and(|policy| policy.contains("matches"))
        }
        Command::SetOrAdd(SetOrAdd { specification: Some(specification), .. }) => {
            specification.removal().is_some_and(|policy| policy.contains("matches"))
        }
        Command::Transact(transaction) => {
            let mut policies = transaction.steps().iter().filter_map(Step::policy);
            policies.any(|policy| policy.contains("matches"))
        }
        Command::PutView(_)
        | Command::PutCollector(_)
        | Command::PutBranchMapping(_)
        | Command::PutRemote(_) => true,
        _ => false,
    }
}

/// For fuzz targets: checks a command as that of a session that may do everything.
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub fn fuzz_command(asked: ClientCommand) {
    // Only a panic is a fault.
    let _checked = command(Ok(asked)).and_then(|parsed| parsed.finish(|| Work::PACED));
}

/// Whether the log takes a command of this length: no node could read the entry of a longer one. A message may have more:
/// a value, and a constraint with another one.
fn check_length(command: &Bytes) -> Result<(), InvalidRequest> {
    let (bytes, bytes_max) = (command.len(), limits::COMMAND_BYTES_MAX);
    if bytes > bytes_max {
        let text = format!("a command of {bytes} bytes; the limit is {bytes_max}");
        return Err(InvalidRequest::new(ErrorCode::ValueTooLarge, text));
    }
    Ok(())
}

/// A selector that was given as text.
///
/// # Errors
/// [`InvalidRequest`] names the reason.
pub(crate) fn selector(text: &str) -> Result<Selector, InvalidRequest> {
    Selector::parse(text).map_err(|error| InvalidRequest::new(ErrorCode::InvalidSelector, error))
}

/// The estimated work of compiling the expressions that [`command`] parses, which is known before they are parsed.
pub(crate) fn parsing_work(asked: &ClientCommand, prices: Prices) -> usize {
    match asked {
        ClientCommand::RemoveTopics { selector, .. }
        | ClientCommand::Select { selector, .. }
        | ClientCommand::Listen { selector, .. }
        | ClientCommand::ControlSessions {
            control: WireControl::Select { selector, .. }, ..
        } => selector_work(selector, prices),
        ClientCommand::PutView { specification, .. } => specification_work(specification, prices),
        _ => 0,
    }
}

/// The same for the removal policies of a write, which have their own limits.
pub(crate) fn policy_work(asked: &ClientCommand) -> usize {
    match asked {
        ClientCommand::AddTopic { specification, .. }
        | ClientCommand::OpenStream { specification: Some(specification), .. } => {
            policies_work(policy_in(Some(specification), None).into_iter(), Prices::Current)
        }
        ClientCommand::SetTopic { specification, add, .. } => policies_work(
            policy_in(specification.as_ref(), add.as_ref()).into_iter(),
            Prices::Current,
        ),
        ClientCommand::Transact { steps } => transaction::policy_work(steps),
        ClientCommand::Once { command, .. } => policy_work(command),
        _ => 0,
    }
}

fn policy_in<'a>(
    specification: Option<&'a WireSpecification>,
    add: Option<&'a WireAddition>,
) -> Option<&'a str> {
    let properties =
        specification.map(|it| &it.properties).or_else(|| add.map(|it| &it.properties))?;
    properties.get("REMOVAL").map(String::as_str)
}

/// The refusal of regular expressions that take too long to compile.
pub(crate) fn too_expensive() -> InvalidRequest {
    let text = "the regular expressions would take seconds to compile; use fewer, or fewer named sets such as \\p{L}";
    InvalidRequest::new(ErrorCode::TooExpensive, text)
}

/// A path that was given as text.
///
/// # Errors
/// [`InvalidRequest`] names the reason.
pub(crate) fn path(text: &str) -> Result<TopicPath, InvalidRequest> {
    TopicPath::parse(text).map_err(|error| InvalidRequest::new(ErrorCode::InvalidPath, error))
}

fn headers(pairs: &BTreeMap<String, String>) -> Result<Headers, InvalidRequest> {
    Headers::new(pairs).map_err(|error| InvalidRequest::new(ErrorCode::IncompatibleValue, error))
}

fn undecodable(error: &CommandError) -> InvalidRequest {
    InvalidRequest::new(crate::session::refusal::code(error.rejection()), error)
}

fn topic_type(code: u8) -> Result<TopicType, InvalidRequest> {
    TopicType::from_code(code).ok_or_else(|| {
        InvalidRequest::new(
            ErrorCode::InvalidSpecification,
            format!("there is no topic type {code}"),
        )
    })
}

fn specification(wire: &WireSpecification) -> Result<Specification, InvalidRequest> {
    let specification = Specification::new(topic_type(wire.topic_type)?, &wire.properties)
        .map_err(|error| InvalidRequest::new(ErrorCode::InvalidSpecification, error))?;
    if specification.lacks_retention() {
        let text = "a time series needs the property TIME_SERIES_RETAINED_RANGE, which says which events it keeps, \
             such as \"limit 1000\" or \"last 7d\"";
        return Err(InvalidRequest::new(ErrorCode::InvalidSpecification, text));
    }
    Ok(specification)
}

/// The specification with which `add` adds a topic for this value. `strict` is the other field of the write that can add one.
fn addition(
    WireAddition { properties }: WireAddition,
    value: &WireValue,
    strict: Option<&WireSpecification>,
) -> Result<Specification, InvalidRequest> {
    if strict.is_some() {
        let text = "a write cannot have both `add` and `specification`; leave one out";
        return Err(InvalidRequest::new(ErrorCode::InvalidSpecification, text));
    }
    match properties.is_empty() {
        true => topic_type(value.value_type).map(Specification::plain),
        false => specification(&WireSpecification { topic_type: value.value_type, properties }),
    }
}

/// A value that a client has sent.
///
/// # Errors
/// [`InvalidRequest`] names the reason.
pub(crate) fn typed_value(wire: WireValue) -> Result<TypedValue, InvalidRequest> {
    let value_type = TopicType::from_code(wire.value_type).ok_or_else(|| {
        let text = format!("there is no value type {}", wire.value_type);
        InvalidRequest::new(ErrorCode::IncompatibleValue, text)
    })?;
    let value = TypedValue { value_type, bytes: wire.bytes };
    check_value(&value)?;
    Ok(value)
}

fn check_value(value: &TypedValue) -> Result<(), InvalidRequest> {
    let bytes = value.bytes.as_ref().map_or(0, Bytes::len);
    if bytes > limits::VALUE_BYTES_MAX {
        let text = format!("a value of {bytes} bytes; the limit is {}", limits::VALUE_BYTES_MAX);
        return Err(InvalidRequest::new(ErrorCode::ValueTooLarge, text));
    }
    value::check(value.value_type, value.bytes.as_deref())
        .map_err(|error| InvalidRequest::new(ErrorCode::IncompatibleValue, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_protocol::topic::{ConstraintNode, Operator};

    #[test]
    fn only_an_unconditional_write_becomes_an_update_record() {
        for (constraint, is_update) in [(vec![], true), (vec![ConstraintNode::NoValue], false)] {
            let value = TypedValue { value_type: TopicType::String, bytes: None };
            let set = SetTopic {
                path: path("a").unwrap(),
                specification: None,
                constraint: crate::session::request::constraint::constraint(&constraint).unwrap(),
                value,
            };
            assert_eq!(simplified(Command::SetTopic(set)).is_update(), is_update);
        }
    }

    #[test]
    fn commands_are_refused_that_the_log_does_not_take() {
        let value = |bytes: usize| WireValue {
            value_type: TopicType::Binary.code(),
            bytes: Some(vec![0; bytes].into()),
        };
        let set = |compared: usize| ClientCommand::SetTopic {
            path: "a".to_owned(),
            specification: None,
            constraint: vec![ConstraintNode::Value {
                operator: Operator::Is,
                value: value(compared),
            }],
            value: value(limits::VALUE_BYTES_MAX),
            add: None,
        };
        assert!(command(Ok(set(1_000))).and_then(|it| it.finish(|| Work::PACED)).is_ok());
        let refused =
            command(Ok(set(40_000))).and_then(|it| it.finish(|| Work::PACED)).unwrap_err();
        assert_eq!(refused.code, ErrorCode::ValueTooLarge);
    }
}
