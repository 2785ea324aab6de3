//! Turns an idempotency key and its request into the digests that the cluster stores.
//!
//! The digests are cryptographic, so that no principal can choose a key that collides with the key of another one.

use ring::digest::{Context, SHA256};

use super::InvalidRequest;
use quorate_domain::command::RequestKey;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::transaction::WireAction;

const KEY_BYTES_MAX: usize = 255;

/// The digests of a principal's key and of the parts of its request.
///
/// # Errors
/// The explanation for [`ErrorCode::InvalidKey`].
pub fn request_key(principal: &str, key: &[u8], request: &[&[u8]]) -> Result<RequestKey, String> {
    if principal.is_empty() {
        return Err("anonymous clients would share their keys; log in, or send no key".to_owned());
    }
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(format!("it has {} bytes, and must have 1 to {KEY_BYTES_MAX}", key.len()));
    }
    Ok(RequestKey {
        owner: digest(&[principal.as_bytes()]) as u64,
        name: digest(&[principal.as_bytes(), key]),
        request: digest(request),
    })
}

/// How a topic is added is left out of the digest, because earlier libraries say it only until they know that the topic exists.
pub(crate) fn of_command(
    principal: &str,
    key: &str,
    mut command: ClientCommand,
) -> Result<RequestKey, InvalidRequest> {
    match &mut command {
        ClientCommand::SetTopic { specification, add, .. } => (*specification, *add) = (None, None),
        ClientCommand::Transact { steps } => {
            for step in steps {
                if let WireAction::Set { specification, add, .. } = &mut step.action {
                    (*specification, *add) = (None, None);
                }
            }
        }
        ClientCommand::AppendEvent { .. }
        | ClientCommand::EditEvent { .. }
        | ClientCommand::PatchTopic { .. }
        | ClientCommand::Publish { .. } => {}
        _ => return Err(misplaced()),
    }
    request_key(principal, key.as_bytes(), &[&command.to_bytes()])
        .map_err(|text| InvalidRequest::new(ErrorCode::InvalidKey, text))
}

pub(crate) fn misplaced() -> InvalidRequest {
    let text =
        "only a set, a message, an event or a transaction for replicated topics can have a key";
    InvalidRequest::new(ErrorCode::InvalidKey, text)
}

fn digest(parts: &[&[u8]]) -> u128 {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_le_bytes());
        context.update(part);
    }
    u128::from_le_bytes(*context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_supply_the_digests_in_an_update_record() {
        let record = b"\x01\x02\x07\0\0\0\0\0\0\0{}";
        assert!(super::super::update(record.to_vec().into()).is_ok());
        let forged = request_key("ann", b"k", &[]).unwrap().wrap(record);
        assert_eq!(super::super::update(forged).unwrap_err().code, ErrorCode::Undecodable);
    }

    #[test]
    fn nested_keys_cannot_be_decoded() {
        let nested = |depth| {
            [b"\x82\x18\x27\xa2\x00\x61k\x01".repeat(depth), b"\x82\x01\xa1\x00\x61a".to_vec()]
                .concat()
        };
        let is_read = |depth| ClientCommand::decode(&nested(depth).into()).is_ok();
        assert_eq!([1, 2, 100_000].map(is_read), [true, false, false]);
    }
}
