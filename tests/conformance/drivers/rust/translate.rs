//! Conversions between the JSON of the scenarios and the types of the client.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use quorate::client::*;
use serde_json::{Value as Json, json};

pub(super) type Result<T> = std::result::Result<T, Box<dyn Error>>;
pub(super) type Locks = BTreeMap<String, Arc<SessionLock>>;

/// A value of a scenario, in the bytes of its topic type.
pub(super) struct Typed(TopicType, Vec<u8>);

impl Typed {
    pub(super) fn of(value: &Json) -> Self {
        if let Some(number) = value.as_i64() {
            Self(TopicType::Int64, number.to_le_bytes().into())
        } else if let Some(number) = value.as_f64() {
            Self(TopicType::Double, number.to_le_bytes().into())
        } else if let Some(text) = value.as_str() {
            Self(TopicType::String, text.into())
        } else if let Some(hex) = value.get("hex").and_then(Json::as_str) {
            let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
            Self(TopicType::Binary, (0..hex.len()).step_by(2).filter_map(byte).collect())
        } else {
            Self(TopicType::Json, value.to_string().into())
        }
    }

    pub(super) fn value(&self) -> Result<Value<'_>> {
        Ok(Value::of_type(self.0, Some(&self.1)).ok_or("invalid value")?)
    }
}

pub(super) fn text(field: &Json) -> &str {
    field.as_str().unwrap_or_default()
}

pub(super) fn items(field: &Json) -> impl Iterator<Item = &Json> {
    field.as_array().into_iter().flatten()
}

pub(super) fn pairs(field: &Json) -> impl Iterator<Item = (&str, &str)> {
    field.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), text(value)))
}

pub(super) fn index(field: &Json) -> Result<Index> {
    Ok(text(field).parse::<Position>()?.index)
}

pub(super) fn config(call: &Json) -> Result<ClientConfig> {
    let duration = |name: &str| call[name].as_u64().map(Duration::from_millis);
    let authority = Authority::load(text(&call["ca"]).as_ref())?;
    let mut config = ClientConfig::new(items(&call["addresses"]).map(text), authority);
    if let Some(renew) = call["renew"].as_bool() {
        config = config.renew_session(renew);
    }
    config = match call["token_file"].as_str() {
        Some(file) => config.token(std::fs::read_to_string(file)?),
        None => config.password(text(&call["principal"]), text(&call["password"])),
    };
    if let Some(id) = call["client_id"].as_str() {
        config = config.client_id(id);
    }
    config.timeout = duration("timeout_ms");
    config.patience.reconnect = duration("reconnect_ms").unwrap_or(config.patience.reconnect);
    config.patience.silence = duration("silence_ms").unwrap_or(config.patience.silence);
    Ok(config)
}

pub(super) fn constraint(when: &Json, locks: &Locks) -> Result<Vec<ConstraintNode>> {
    let operator = match text(&when["operator"]) {
        "==" => Some(Operator::Equal),
        "!=" => Some(Operator::NotEqual),
        "<" => Some(Operator::Less),
        "<=" => Some(Operator::LessOrEqual),
        ">" => Some(Operator::Greater),
        ">=" => Some(Operator::GreaterOrEqual),
        _ => None,
    };
    let count = u8::try_from(items(&when["of"]).count())?;
    let mut nodes = vec![match text(&when["is"]) {
        "missing" => ConstraintNode::NoTopic,
        "unset" => ConstraintNode::NoValue,
        "version" => ConstraintNode::Version { version: index(&when["version"])? },
        "locked" => locks.get(text(&when["lock"])).ok_or("no such lock")?.constraint(),
        "all" => ConstraintNode::And { count },
        "any" => ConstraintNode::Or { count },
        "value" => {
            let Typed(value_type, bytes) = Typed::of(&when["value"]);
            let value = WireValue { value_type: value_type.code(), bytes: Some(bytes.into()) };
            ConstraintNode::Value { operator: operator.ok_or("no operator")?, value }
        }
        "field" => {
            let pointer = text(&when["pointer"]).to_owned();
            let value = when.get("value").map(Json::to_string).unwrap_or_default().into();
            ConstraintNode::Json { conditions: vec![JsonCondition { pointer, operator, value }] }
        }
        _ => return Ok(Vec::new()),
    }];
    for part in items(&when["of"]) {
        nodes.extend(constraint(part, locks)?);
    }
    Ok(nodes)
}

pub(super) fn step(step: &Json, locks: &Locks) -> Result<Step> {
    let path = text(&step["path"]);
    let typed = Typed::of(&step["value"]);
    let action = match text(step.get("action").unwrap_or_else(|| &step["call"])) {
        "set" if step["existing"] == true => Step::set(path, typed.value()?).without_adding(),
        "set" => Step::set(path, typed.value()?),
        "publish" => Step::publish(path, typed.value()?, &Headers::none()),
        "remove" => Step::remove(path),
        "done" => Step::done(path),
        _ => Step::check(path),
    };
    Ok(action.when(&constraint(&step["when"], locks)?))
}

pub(super) fn plain(value: Option<Value<'_>>) -> Json {
    match value {
        Some(Value::String(text)) => json!(text),
        Some(Value::Int64(number)) => json!(number),
        Some(Value::Double(number)) => json!(number),
        Some(Value::Json(bytes)) => serde_json::from_slice(bytes).unwrap_or_default(),
        Some(Value::Binary(bytes)) => {
            let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            json!({"hex": digits.concat()})
        }
        _ => Json::Null,
    }
}

pub(super) fn decoded(type_code: u8, bytes: Option<&[u8]>) -> Json {
    plain(TopicType::from_code(type_code).and_then(|value_type| Value::of_type(value_type, bytes)))
}

pub(super) fn topic(topic: &FetchedTopic) -> Json {
    let version = topic.version.map(|version| version.to_string());
    json!({"path": topic.path.as_str(), "value": plain(topic.as_value()), "version": version})
}

pub(super) fn event(event: &Event) -> Option<Json> {
    Some(match event {
        Event::Value { topic, headers, transient, .. } => json!({
            "kind": "value", "path": topic.path.as_str(), "value": plain(event.as_value()),
            "headers": headers.iter().collect::<BTreeMap<_, _>>(), "transient": transient,
        }),
        Event::Unsubscribed { topic, .. } => {
            json!({"kind": "unsubscribed", "path": topic.path.as_str()})
        }
        Event::Reset { .. } => json!({"kind": "reset"}),
        Event::Lagged { .. } => json!({"kind": "lagged"}),
        _ => return None,
    })
}

pub(super) fn error(error: &(dyn Error + 'static)) -> Json {
    let request = error.downcast_ref::<RequestError>();
    let code = match (request, error.downcast_ref()) {
        (_, Some(ConnectFailed::Refused { code, .. })) => json!(code.number()),
        (Some(RequestError::SessionEnded(reason)), _) => match &**reason {
            SessionEnded::ByCluster { code, .. } => json!(code.number()),
            _ => json!("ended"),
        },
        (Some(RequestError::SessionEndedMeanwhile { .. }), _) => json!("unknown"),
        (
            Some(
                RequestError::OutcomeUnknown { .. }
                | RequestError::NotSent
                | RequestError::ReadTimedOut,
            ),
            _,
        ) => json!("timeout"),
        (Some(RequestError::ValueTooLarge { .. }), _) => json!(ErrorCode::ValueTooLarge.number()),
        _ => json!(request.and_then(RequestError::code).map(|code| code.number())),
    };
    json!({"error": code, "step": request.and_then(RequestError::step), "text": error.to_string()})
}
