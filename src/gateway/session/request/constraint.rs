//! Update constraints as clients write them: a list in prefix order becomes a domain constraint.

use std::slice::Iter;

use crate::session::request::translate::InvalidRequest;
use quorate_domain::constraint::{Constraint, JsonCondition, Operator, Scalar};
use quorate_domain::limits;
use quorate_domain::topic::json::Pointer;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::value;
use quorate_protocol::ErrorCode;
use quorate_protocol::topic::{self as wire, ConstraintNode, WireValue};

/// The constraint of a list of nodes; an empty list always holds.
///
/// # Errors
/// [`InvalidRequest`] names what is wrong.
pub(crate) fn constraint(nodes: &[ConstraintNode]) -> Result<Constraint, InvalidRequest> {
    if nodes.is_empty() {
        return Ok(Constraint::unconstrained());
    }
    let mut rest = nodes.iter();
    let constraint = take(&mut rest, 0)?;
    if rest.next().is_some() {
        return Err(invalid("there are extra nodes after the end of the constraint"));
    }
    Ok(constraint)
}

fn invalid(text: impl ToString) -> InvalidRequest {
    InvalidRequest::new(ErrorCode::InvalidConstraint, text)
}

/// Takes one whole constraint off the front.
fn take(rest: &mut Iter<'_, ConstraintNode>, depth: usize) -> Result<Constraint, InvalidRequest> {
    if depth > limits::CONSTRAINT_NODES_MAX {
        return Err(invalid("the constraint is nested too deeply"));
    }
    let node = rest.next().ok_or_else(|| invalid("the constraint ends before its last part"))?;
    let mut parts = |count: u8| -> Result<Vec<Constraint>, InvalidRequest> {
        (0..count).map(|_| take(rest, depth + 1)).collect()
    };
    match node {
        ConstraintNode::Unconstrained => Ok(Constraint::unconstrained()),
        ConstraintNode::NoTopic => Ok(Constraint::no_topic()),
        ConstraintNode::NoValue => Ok(Constraint::no_value()),
        ConstraintNode::Locked { name, sequence } => {
            let name = TopicPath::parse(name).map_err(invalid)?;
            Ok(Constraint::locked(name, *sequence))
        }
        ConstraintNode::Version { version } => Ok(Constraint::version_is(*version)),
        ConstraintNode::Value { operator, value } => value_constraint(*operator, value),
        ConstraintNode::Json { conditions } => {
            let conditions = conditions.iter().map(condition).collect::<Result<_, _>>()?;
            Constraint::json(conditions).map_err(invalid)
        }
        ConstraintNode::And { count } => Constraint::all(parts(*count)?).map_err(invalid),
        ConstraintNode::Or { count } => Constraint::any(parts(*count)?).map_err(invalid),
    }
}

fn value_constraint(operator: Operator, value: &WireValue) -> Result<Constraint, InvalidRequest> {
    let code = value.value_type;
    let value_type = TopicType::from_code(code)
        .ok_or_else(|| invalid(format!("there is no value type {code}")))?;
    value::check(value_type, value.bytes.as_deref()).map_err(invalid)?;
    match (operator, &value.bytes) {
        (Operator::Is, Some(bytes)) => {
            Constraint::value_is(value_type, bytes.clone()).map_err(invalid)
        }
        (Operator::Is, None) => Err(invalid(
            "null can only be compared with equal or not equal; use noValue to test for a missing value",
        )),
        (operator, bytes) => {
            let scalar = scalar(value_type, bytes.as_deref())?;
            Constraint::value_compares(operator, scalar).map_err(invalid)
        }
    }
}

/// The scalar of a value that has been checked.
fn scalar(value_type: TopicType, bytes: Option<&[u8]>) -> Result<Scalar, InvalidRequest> {
    let Some(bytes) = bytes else { return Ok(Scalar::Null) };
    let eight = || <[u8; 8]>::try_from(bytes).map_err(|_| invalid("a number must have 8 bytes"));
    match value_type {
        TopicType::String => text_of(bytes).map(|text| Scalar::Text(text.to_owned())),
        TopicType::Int64 => Ok(Scalar::Integer(i64::from_le_bytes(eight()?))),
        TopicType::Double => Ok(Scalar::Double(f64::from_le_bytes(eight()?))),
        TopicType::Json => json_scalar(text_of(bytes)?),
        TopicType::Binary => Err(invalid("a binary value can only be compared with `is`")),
    }
}

fn condition(wire: &wire::JsonCondition) -> Result<JsonCondition, InvalidRequest> {
    let pointer = wire.pointer.parse::<Pointer>().map_err(invalid)?;
    match wire.operator {
        None => Ok(JsonCondition::absent(pointer)),
        Some(Operator::Is) => JsonCondition::is(pointer, text_of(&wire.value)?).map_err(invalid),
        Some(operator) => {
            let scalar = json_scalar(text_of(&wire.value)?)?;
            JsonCondition::compare(pointer, operator, scalar).map_err(invalid)
        }
    }
}

fn json_scalar(text: &str) -> Result<Scalar, InvalidRequest> {
    let value: serde_json::Value = serde_json::from_str(text).map_err(invalid)?;
    match value {
        serde_json::Value::Null => Ok(Scalar::Null),
        serde_json::Value::Bool(value) => Ok(Scalar::Boolean(value)),
        serde_json::Value::String(text) => Ok(Scalar::Text(text)),
        serde_json::Value::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(integer), _) => Ok(Scalar::Integer(integer)),
            (None, Some(double)) => Ok(Scalar::Double(double)),
            (None, None) => Err(invalid("a number that cannot be represented")),
        },
        serde_json::Value::Array(_) | serde_json::Value::Object(_) => {
            Err(invalid("arrays and objects can only be compared with `is`"))
        }
    }
}

fn text_of(bytes: &[u8]) -> Result<&str, InvalidRequest> {
    std::str::from_utf8(bytes).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use quorate_domain::constraint::TopicView;

    fn string(text: &str) -> WireValue {
        let value_type = TopicType::String.code();
        WireValue { value_type, bytes: Some(Bytes::copy_from_slice(text.as_bytes())) }
    }

    fn is(text: &str) -> ConstraintNode {
        ConstraintNode::Value { operator: Operator::Is, value: string(text) }
    }

    #[test]
    fn prefix_order_becomes_a_tree() {
        let nodes = [
            ConstraintNode::Or { count: 2 },
            ConstraintNode::NoTopic,
            ConstraintNode::Or { count: 2 },
            is("a"),
            is("b"),
        ];
        let constraint = constraint(&nodes).unwrap();
        let view = |value: &'static str| {
            Some(TopicView { topic_type: TopicType::String, value: Some(value.as_bytes()) })
        };
        assert!(constraint.holds(None));
        assert!(constraint.holds(view("a")));
        assert!(constraint.holds(view("b")));
        assert!(!constraint.holds(view("c")));
    }

    #[test]
    fn json_conditions_and_comparisons_are_translated() {
        let number = |number: i64| WireValue {
            value_type: TopicType::Int64.code(),
            bytes: Some(Bytes::copy_from_slice(&number.to_le_bytes())),
        };
        let greater = ConstraintNode::Value { operator: Operator::Greater, value: number(5) };
        let view = |value: &'static [u8; 8]| {
            Some(TopicView { topic_type: TopicType::Int64, value: Some(value) })
        };
        let found = constraint(std::slice::from_ref(&greater)).unwrap();
        assert!(found.holds(view(&[6, 0, 0, 0, 0, 0, 0, 0])));
        assert!(!found.holds(view(&[5, 0, 0, 0, 0, 0, 0, 0])));

        let condition = |operator, value: &'static str| wire::JsonCondition {
            pointer: "/x".to_owned(),
            operator,
            value: Bytes::from_static(value.as_bytes()),
        };
        let json = |conditions| constraint(&[ConstraintNode::Json { conditions }]);
        let view = |value: &'static str| {
            Some(TopicView { topic_type: TopicType::Json, value: Some(value.as_bytes()) })
        };
        let less = json(vec![condition(Some(Operator::Less), "10")]).unwrap();
        assert!(less.holds(view(r#"{"x":9}"#)));
        assert!(!less.holds(view(r#"{"x":10}"#)));
        let absent = json(vec![condition(None, "")]).unwrap();
        assert!(absent.holds(view("{}")));
        assert!(json(vec![condition(Some(Operator::Less), "[1]")]).is_err());
        assert!(json(vec![condition(Some(Operator::Less), "{")]).is_err());
    }

    #[test]
    fn broken_lists_are_refused() {
        for nodes in [
            vec![ConstraintNode::And { count: 2 }, ConstraintNode::NoTopic],
            vec![ConstraintNode::NoTopic, ConstraintNode::NoTopic],
            vec![ConstraintNode::And { count: 0 }],
            vec![ConstraintNode::And { count: 2 }, is("a"), is("b")],
            vec![ConstraintNode::And { count: 1 }; 200],
        ] {
            assert_eq!(constraint(&nodes).unwrap_err().code, ErrorCode::InvalidConstraint);
        }
    }
}
