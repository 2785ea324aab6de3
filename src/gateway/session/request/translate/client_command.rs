//! Maps each command of the protocol to the command of the domain.

use super::{
    InvalidRequest, addition, headers, idempotency, path, queues, selector, specification,
    transaction, typed_value,
};
use crate::metrics::definitions;
use crate::session::request::constraint::constraint;
use crate::session::request::sessions::kind_of;
use quorate_domain::command::{
    AcquireLock, AddTopic, AppendEvent, Command, ControlSessions, EditEvent, Listen, OpenStream,
    OpenTopic, PatchTopic, PrependEvents, PublishMessage, PutBranchMapping, PutRemote, PutView,
    RegisterHandler, ReleaseLock, RemoveCollector, RemoveRemote, RemoveTopics, RemoveView, Select,
    SessionControl, SetByPath, SetOrAdd, SetTopic, SetWill, TopicAction, Unlisten,
    UnregisterHandler,
};
use quorate_domain::limits;
use quorate_domain::node::address::NodeAddress;
use quorate_domain::session::locks::LockScope;
use quorate_domain::session::profile::ProfileChange;
use quorate_domain::session::wills::Will;
use quorate_domain::topic::tree::remotes::RemoteDefinition;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::views::{JsonPatch, ViewSpecification};
use quorate_protocol::ErrorCode;
use quorate_protocol::command::{
    ClientCommand, LockScope as WireScope, SessionChange, SessionControl as WireControl, WireWill,
};
use quorate_protocol::read::remotes::WireRemote;
use quorate_protocol::read::session_trees::MappingRow;

pub(super) fn domain_command(asked: ClientCommand) -> Result<Command, InvalidRequest> {
    Ok(match asked {
        ClientCommand::AddTopic { path: text, specification } => {
            let specification = self::specification(&specification)?;
            Command::AddTopic(AddTopic { path: path(&text)?, specification })
        }
        ClientCommand::OpenTopic { path: text } => {
            Command::OpenTopic(OpenTopic { path: path(&text)? })
        }
        ClientCommand::SetTopic {
            path: text,
            specification,
            constraint: nodes,
            value,
            add: Some(add),
        } => {
            let (path, has_properties) = (path(&text)?, !add.properties.is_empty());
            let added = addition(add, &value, specification.as_ref())?;
            Command::SetOrAdd(SetOrAdd {
                path,
                specification: has_properties.then(|| Box::new(added)),
                constraint: constraint(&nodes)?,
                value: typed_value(value)?,
                options: UpdateOptions::default(),
            })
        }
        ClientCommand::PatchTopic { path: text, patch, constraint: nodes } => {
            let (path, constraint) = (path(&text)?, constraint(&nodes)?);
            JsonPatch::parse(&patch)
                .map_err(|mistake| InvalidRequest::new(ErrorCode::InvalidPatch, mistake))?;
            Command::PatchTopic(PatchTopic { path, constraint, patch })
        }
        ClientCommand::SetTopic {
            path: text,
            specification,
            constraint: nodes,
            value,
            add: None,
        } => Command::SetTopic(SetTopic {
            path: path(&text)?,
            specification: specification.as_ref().map(self::specification).transpose()?,
            constraint: constraint(&nodes)?,
            value: typed_value(value)?,
        }),
        ClientCommand::OpenStream { path: text, specification, constraint: nodes, value } => {
            Command::OpenStream(OpenStream {
                path: path(&text)?,
                specification: specification.as_ref().map(self::specification).transpose()?,
                constraint: constraint(&nodes)?,
                value: value.map(typed_value).transpose()?,
            })
        }
        ClientCommand::Transact { steps } => Command::Transact(transaction::parse(&steps)?),
        ClientCommand::Publish { path: text, value, headers: pairs } => {
            Command::PublishMessage(PublishMessage {
                update: SetByPath { path: path(&text)?, value: typed_value(value)? },
                options: UpdateOptions { always: true, transient: true, headers: headers(&pairs)? },
                number: None,
                is_will: false,
                topic: TopicAction::Convert,
            })
        }
        ClientCommand::PutQueue { name, options } => queues::put(name, options)?,
        ClientCommand::ManageQueue { name, action } => queues::manage(name, action)?,
        ClientCommand::TakeJobs { queue, settle, max } => queues::take(queue, settle, max)?,
        ClientCommand::Once { .. } => return Err(idempotency::misplaced()),
        ClientCommand::RemoveTopics { selector: text, from } => {
            Command::RemoveTopics(RemoveTopics {
                selector: selector(&text)?.to_string(),
                from: from.as_deref().map(path).transpose()?,
            })
        }
        ClientCommand::Select { scope, selector: text, select } => {
            check_scope(&scope)?;
            Command::Select(Select { scope, selector: selector(&text)?.to_string(), select })
        }
        ClientCommand::Listen { listener, selector: text, select } => {
            Command::Listen(Listen { listener, selector: selector(&text)?.to_string(), select })
        }
        ClientCommand::Unlisten { listener } => Command::Unlisten(Unlisten { listener }),
        ClientCommand::ControlSessions { sessions, control } => {
            let sessions = sessions.into_iter().collect();
            Command::ControlSessions(ControlSessions { sessions, control: control_of(control)? })
        }
        ClientCommand::AcquireLock { name, scope, wait } => {
            Command::AcquireLock(AcquireLock { name: path(&name)?, scope: scope_of(scope), wait })
        }
        ClientCommand::SetWill { will: None } => Command::SetWill(SetWill { will: None }),
        ClientCommand::SetWill { will: Some(WireWill { path: text, value: wire, delay_ms }) } => {
            let will = Will {
                path: path(&text)?,
                value: typed_value(wire)?,
                delay_ms,
                options: UpdateOptions::default(),
                removes_topic: false,
            };
            Command::SetWill(SetWill { will: Some(will) })
        }
        ClientCommand::RegisterHandler { purpose, path: text, properties } => {
            let kind = kind_of(purpose);
            Command::RegisterHandler(RegisterHandler { kind, path: path(&text)?, properties })
        }
        ClientCommand::UnregisterHandler { purpose, path: text } => {
            let kind = kind_of(purpose);
            Command::UnregisterHandler(UnregisterHandler { kind, path: path(&text)? })
        }
        ClientCommand::AppendEvent { path: text, value, timestamp_ms } => {
            let value = typed_value(value)?;
            Command::AppendEvent(AppendEvent { path: path(&text)?, value, timestamp_ms })
        }
        ClientCommand::PrependEvents { path: text, events } => {
            let events =
                events.into_iter().map(|(time, value)| typed_value(value).map(|it| (time, it)));
            Command::PrependEvents(PrependEvents {
                path: path(&text)?,
                events: events.collect::<Result<_, _>>()?,
            })
        }
        ClientCommand::EditEvent { path: text, original, value } => {
            let value = typed_value(value)?;
            Command::EditEvent(EditEvent { path: path(&text)?, original, value })
        }
        ClientCommand::ReleaseLock { name, request } => {
            Command::ReleaseLock(ReleaseLock { name: path(&name)?, request })
        }
        ClientCommand::PutView { name, specification } => {
            check_view(&name, &specification)?;
            Command::PutView(PutView { name, specification })
        }
        ClientCommand::RemoveView { name } => Command::RemoveView(RemoveView { name }),
        ClientCommand::PutCollector { name, collector } => {
            Command::PutCollector(definitions::put(name, collector)?)
        }
        ClientCommand::RemoveCollector { name } => {
            Command::RemoveCollector(RemoveCollector { name })
        }
        ClientCommand::PutBranchMapping { branch, rows } => {
            let branch = path(&branch)?;
            let row = |row: MappingRow| Ok((row.filter, path(&row.target)?));
            let rows = rows.into_iter().map(row).collect::<Result<Vec<_>, InvalidRequest>>()?;
            Command::PutBranchMapping(PutBranchMapping { branch, rows })
        }
        ClientCommand::PutRemote(remote) => {
            Command::PutRemote(PutRemote { definition: remote_definition(remote)? })
        }
        ClientCommand::RemoveRemote { name } => {
            Command::RemoveRemote(RemoveRemote { name, from: None })
        }
    })
}

fn remote_definition(wire: WireRemote) -> Result<RemoteDefinition, InvalidRequest> {
    let WireRemote { name, addresses, selector, branch, principal, credentials } = wire;
    let addresses = addresses.iter().map(|address| NodeAddress::parse(address));
    let addresses = addresses
        .collect::<Result<_, _>>()
        .map_err(|error| InvalidRequest::new(ErrorCode::InvalidRemote, error))?;
    let branch = path(&branch)?;
    let definition = RemoteDefinition { name, addresses, selector, branch, principal, credentials };
    definition.check().map_err(|error| InvalidRequest::new(ErrorCode::InvalidRemote, error))?;
    Ok(definition)
}

fn check_view(name: &str, specification: &str) -> Result<(), InvalidRequest> {
    if name.is_empty() || name.len() > limits::VIEW_NAME_BYTES_MAX {
        let text =
            format!("the name of a view must have 1 to {} bytes", limits::VIEW_NAME_BYTES_MAX);
        return Err(InvalidRequest::new(ErrorCode::InvalidView, text));
    }
    let parsed = ViewSpecification::parse(specification);
    parsed.map(drop).map_err(|error| InvalidRequest::new(ErrorCode::InvalidView, error))
}

fn check_scope(scope: &str) -> Result<(), InvalidRequest> {
    if scope.len() > limits::SCOPE_BYTES_MAX || scope.starts_with('$') {
        let text = format!(
            "a scope can have at most {} bytes and must not begin with $",
            limits::SCOPE_BYTES_MAX
        );
        return Err(InvalidRequest::new(ErrorCode::InvalidScope, text));
    }
    Ok(())
}

fn scope_of(scope: WireScope) -> LockScope {
    match scope {
        WireScope::Connection => LockScope::Connection,
        WireScope::Session => LockScope::Session,
    }
}

fn control_of(control: WireControl) -> Result<SessionControl, InvalidRequest> {
    let SessionChange { set, remove, add_roles, remove_roles } = match control {
        WireControl::Close => return Ok(SessionControl::Close),
        WireControl::Select { scope: None, select: true, .. } => {
            let text = "specify the scope in which to select the topics";
            return Err(InvalidRequest::new(ErrorCode::InvalidScope, text));
        }
        WireControl::Select { scope, selector, select } => {
            if let Some(scope) = &scope {
                check_scope(scope)?;
            }
            let selector = self::selector(&selector)?.to_string();
            return Ok(SessionControl::Select { scope, selector, select });
        }
        WireControl::Change(change) => change,
    };
    let change = ProfileChange {
        set,
        remove: remove.into_iter().collect(),
        add_roles: add_roles.into_iter().collect(),
        remove_roles: remove_roles.into_iter().collect(),
    };
    change.check().map_err(|error| InvalidRequest::new(ErrorCode::InvalidSessionChange, error))?;
    Ok(SessionControl::Change(change))
}
