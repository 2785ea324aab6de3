//! The binary encoding of constraints in commands.
//!
//! ```text
//! constraint = version u8 (1) · node
//! node = 0                                   unconstrained
//!      | 1 · operator u8 · operand           value
//!      | 2                                   no value
//!      | 3                                   no topic
//!      | 4 · count u8 · condition*           JSON value
//!      | 5 · count u8 (2…) · node*           and
//!      | 6 · count u8 (2…) · node*           or
//!      | 7 · name text · sequence u64        locked
//!      | 8 · version u64                     version
//! condition = pointer text · 0               absent
//!           | pointer text · operator u8 · operand
//! operand = 1 · type u8 · length u32 · bytes     typed value, with operator 1 of a topic
//!         | 2 · text                             JSON text, with operator 1 of a place
//!         | 3 · text | 4 · i64 | 5 · f64 | 6 · u8 | 7     string, numbers, boolean, null, with 2…7
//! text = length u32 · UTF-8
//! ```
//!
//! All integers are little-endian. Equal constraints have equal bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::form::{Form, JsonCondition, Lenient, PlaceTest, Scalar, ValueTest};
use super::{ConstraintError, Operator};
use crate::id::Index;
use crate::limits;
use crate::topic::path::TopicPath;
use crate::topic::specification::TopicType;
use crate::topic::value;

/// The only version.
const VERSION: u8 = 1;

pub(super) fn encode(form: &Form) -> Bytes {
    let mut buffer = BytesMut::new();
    buffer.put_u8(VERSION);
    put_form(&mut buffer, form);
    buffer.freeze()
}

fn put_form(buffer: &mut BytesMut, form: &Form) {
    match form {
        Form::Unconstrained => buffer.put_u8(0),
        Form::Value(test) => {
            buffer.put_u8(1);
            match test {
                ValueTest::Is { topic_type, bytes } => {
                    buffer.put_slice(&[Operator::Is.code(), 1, topic_type.code()]);
                    buffer.put_u32_le(bytes.len() as u32);
                    buffer.put_slice(bytes);
                }
                ValueTest::Lenient(lenient) => put_lenient(buffer, lenient),
            }
        }
        Form::NoValue => buffer.put_u8(2),
        Form::NoTopic => buffer.put_u8(3),
        Form::Json(conditions) => {
            buffer.put_slice(&[4, conditions.len() as u8]);
            for JsonCondition { pointer, test } in conditions {
                put_text(buffer, pointer.as_str());
                match test {
                    PlaceTest::Absent => buffer.put_u8(0),
                    PlaceTest::Is(text) => {
                        buffer.put_slice(&[Operator::Is.code(), 2]);
                        put_text(buffer, text);
                    }
                    PlaceTest::Lenient(lenient) => put_lenient(buffer, lenient),
                }
            }
        }
        Form::Locked { name, sequence } => {
            buffer.put_u8(7);
            put_text(buffer, name.as_str());
            buffer.put_u64_le(sequence.0);
        }
        Form::Version(version) => {
            buffer.put_u8(8);
            buffer.put_u64_le(version.0);
        }
        Form::And(parts) | Form::Or(parts) => {
            let kind = if matches!(form, Form::And(_)) { 5 } else { 6 };
            buffer.put_slice(&[kind, parts.len() as u8]);
            parts.iter().for_each(|part| put_form(buffer, part));
        }
    }
}

fn put_lenient(buffer: &mut BytesMut, lenient: &Lenient) {
    buffer.put_u8(lenient.operator.code());
    match &lenient.scalar {
        Scalar::Text(text) => {
            buffer.put_u8(3);
            put_text(buffer, text);
        }
        Scalar::Integer(number) => {
            buffer.put_u8(4);
            buffer.put_i64_le(*number);
        }
        Scalar::Double(number) => {
            buffer.put_u8(5);
            buffer.put_f64_le(*number);
        }
        Scalar::Boolean(boolean) => buffer.put_slice(&[6, u8::from(*boolean)]),
        Scalar::Null => buffer.put_u8(7),
    }
}

fn put_text(buffer: &mut BytesMut, text: &str) {
    buffer.put_u32_le(text.len() as u32);
    buffer.put_slice(text.as_bytes());
}

pub(super) fn decode(bytes: &Bytes) -> Result<Form, ConstraintError> {
    if bytes.len() > limits::CONSTRAINT_BYTES_MAX {
        return Err(ConstraintError::TooLong { bytes: bytes.len() });
    }
    let mut reader = Reader { bytes: bytes.clone(), total: bytes.len() };
    let version = reader.byte()?;
    if version != VERSION {
        return Err(ConstraintError::Version { version });
    }
    let form = reader.form(0)?;
    if !reader.bytes.is_empty() {
        return Err(reader.malformed());
    }
    form.checked()
}

struct Reader {
    bytes: Bytes,
    total: usize,
}

impl Reader {
    fn malformed(&self) -> ConstraintError {
        ConstraintError::Malformed { at: self.total - self.bytes.len() }
    }

    fn take(&mut self, length: usize) -> Result<Bytes, ConstraintError> {
        if self.bytes.len() < length {
            return Err(self.malformed());
        }
        Ok(self.bytes.split_to(length))
    }

    fn byte(&mut self) -> Result<u8, ConstraintError> {
        Ok(self.take(1)?.get_u8())
    }

    fn text(&mut self) -> Result<String, ConstraintError> {
        let length = self.take(4)?.get_u32_le() as usize;
        let bytes = self.take(length)?;
        std::str::from_utf8(&bytes).map(str::to_owned).map_err(|_| self.malformed())
    }

    fn form(&mut self, depth: usize) -> Result<Form, ConstraintError> {
        if depth > limits::CONSTRAINT_NODES_MAX {
            return Err(ConstraintError::TooManyParts);
        }
        let kind = self.byte()?;
        Ok(match kind {
            0 => Form::Unconstrained,
            1 => Form::Value(self.value_test()?),
            2 => Form::NoValue,
            3 => Form::NoTopic,
            4 => {
                let count = self.count(0)?;
                Form::Json((0..count).map(|_| self.condition()).collect::<Result<_, _>>()?)
            }
            5 | 6 => {
                let count = self.count(2)?;
                let parts = (0..count).map(|_| self.form(depth + 1)).collect::<Result<_, _>>()?;
                if kind == 5 { Form::And(parts) } else { Form::Or(parts) }
            }
            7 => {
                let name = TopicPath::parse(&self.text()?)?;
                Form::Locked { name, sequence: Index(self.take(8)?.get_u64_le()) }
            }
            8 => Form::Version(Index(self.take(8)?.get_u64_le())),
            _ => return Err(self.malformed()),
        })
    }

    fn count(&mut self, least: usize) -> Result<usize, ConstraintError> {
        let count = usize::from(self.byte()?);
        if count < least {
            return Err(self.malformed());
        }
        if count > limits::CONSTRAINT_NODES_MAX {
            return Err(ConstraintError::TooManyParts);
        }
        Ok(count)
    }

    fn value_test(&mut self) -> Result<ValueTest, ConstraintError> {
        let operator = self.operator()?;
        if operator != Operator::Is {
            return Ok(ValueTest::Lenient(self.lenient(operator)?));
        }
        if self.byte()? != 1 {
            return Err(self.malformed());
        }
        let topic_type = TopicType::from_code(self.byte()?).ok_or_else(|| self.malformed())?;
        let length = self.take(4)?.get_u32_le() as usize;
        let bytes = self.take(length)?;
        value::check(topic_type, Some(&bytes))?;
        // A separate allocation: a slice would keep the whole entry in memory.
        let bytes = Bytes::copy_from_slice(&bytes);
        Ok(ValueTest::Is { topic_type, bytes })
    }

    fn condition(&mut self) -> Result<JsonCondition, ConstraintError> {
        let pointer = self.text()?.parse()?;
        if self.bytes.first() == Some(&0) {
            self.byte()?;
            return Ok(JsonCondition::absent(pointer));
        }
        let operator = self.operator()?;
        if operator != Operator::Is {
            let test = PlaceTest::Lenient(self.lenient(operator)?);
            return Ok(JsonCondition { pointer, test });
        }
        if self.byte()? != 2 {
            return Err(self.malformed());
        }
        let text = self.text()?;
        let condition = JsonCondition::is(pointer, &text)?;
        // White space around it would be a second encoding of the same constraint.
        match &condition.test {
            PlaceTest::Is(kept) if **kept == *text => Ok(condition),
            _ => Err(self.malformed()),
        }
    }

    fn operator(&mut self) -> Result<Operator, ConstraintError> {
        Operator::from_code(self.byte()?).ok_or_else(|| self.malformed())
    }

    fn lenient(&mut self, operator: Operator) -> Result<Lenient, ConstraintError> {
        let scalar = match self.byte()? {
            3 => Scalar::Text(self.text()?),
            4 => Scalar::Integer(self.take(8)?.get_i64_le()),
            5 => {
                let number = self.take(8)?.get_f64_le();
                if number == 0.0 && number.is_sign_negative() {
                    return Err(self.malformed());
                }
                Scalar::Double(number)
            }
            6 => match self.byte()? {
                0 => Scalar::Boolean(false),
                1 => Scalar::Boolean(true),
                _ => return Err(self.malformed()),
            },
            7 => Scalar::Null,
            _ => return Err(self.malformed()),
        };
        Lenient::new(operator, scalar)
    }
}
