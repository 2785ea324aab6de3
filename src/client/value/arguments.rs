//! Conversions for the arguments of client calls: a path may be given as text, and a value as a number or text.

use std::convert::Infallible;

use crate::error::RequestError;
use crate::value::Value;
use quorate_model::topic::path::TopicPath;

/// The path that a call was given.
pub(crate) fn path(
    path: impl TryInto<TopicPath, Error: Into<RequestError>>,
) -> Result<TopicPath, RequestError> {
    path.try_into().map_err(Into::into)
}

impl From<Infallible> for RequestError {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::String(text)
    }
}

impl From<i64> for Value<'_> {
    fn from(number: i64) -> Self {
        Self::Int64(number)
    }
}

impl From<f64> for Value<'_> {
    fn from(number: f64) -> Self {
        Self::Double(number)
    }
}
