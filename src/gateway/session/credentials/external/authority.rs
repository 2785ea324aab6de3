//! Logins with the certificate of a device, under a `trust authority` rule.

use super::Identity;
use crate::certificates::{ClientCertificate, DeviceRefusal};
use crate::session::open::ClientAddress;
use quorate_domain::security::store::SecurityStore;
use quorate_domain::session::profile::SIGNING_KEY;

/// The device that a client is; `None` if it has shown no certificate, or one of the cluster's CA. The first authority by
/// name that accepts the certificate decides.
///
/// # Errors
/// The cause, for the log and the client.
pub(in crate::session::credentials) fn identify(
    store: &SecurityStore,
    client: &ClientAddress,
    now_ms: u64,
) -> Option<Result<Identity, String>> {
    let Some(ClientCertificate::Device(chain)) = &client.certificate else { return None };
    let mut cause = DeviceRefusal::UnknownAuthority;
    for (name, authority) in store.authorities() {
        match chain.verify(&authority.certificate, authority.alternative_name, now_ms) {
            Ok(device) => {
                return Some(Ok(Identity {
                    principal: format!("{name}:{}", device.name),
                    roles: authority.roles.clone(),
                    properties: [(SIGNING_KEY.to_owned(), device.signing_key)].into(),
                    issued_ms: device.issued_ms,
                    until_ms: device.until_ms,
                }));
            }
            Err(DeviceRefusal::UnknownAuthority) => {}
            Err(refusal) => cause = refusal,
        }
    }
    Some(Err(cause.to_string()))
}
