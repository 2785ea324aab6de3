//! Changes of parts of a JSON value.

use bytes::Bytes;

use crate::Client;
use crate::completion::Answered;
use crate::error::RequestError;
use crate::value::{Value, arguments};
use quorate_model::topic::path::TopicPath;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::topic::ConstraintNode;

impl Client {
    /// Applies a JSON patch (RFC 6902), given as text, to a topic's value if `constraint` is satisfied. The node applies all
    /// of its operations to the newest value, or none of them. This needs the permission to read the topic too.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails, and its text names the failing operation. The code is 329
    /// (`InvalidPatch`) for a malformed patch, 330 (`PatchFailed`) if the value lacks a part that an operation needs, and 306
    /// (`UnsatisfiedConstraint`) if the constraint or a `test` operation is not satisfied.
    pub async fn patch(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        patch: &str,
        constraint: &[ConstraintNode],
    ) -> Result<Answered, RequestError> {
        self.answer(&self.patch_command(&arguments::path(path)?, patch, constraint)?).await
    }

    pub(super) fn patch_command(
        &self,
        path: &TopicPath,
        patch: &str,
        constraint: &[ConstraintNode],
    ) -> Result<ClientCommand, RequestError> {
        self.admit_value(&Value::Json(patch.as_bytes()))?;
        Ok(ClientCommand::PatchTopic {
            path: path.to_string(),
            patch: Bytes::copy_from_slice(patch.as_bytes()),
            constraint: constraint.to_vec(),
        })
    }
}
