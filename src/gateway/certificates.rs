//! Connects the certificates of clients, which the transport reads, with the security rules.

use crate::context::GatewayContext;
use quorate_transport::{DeviceRules, check_device_authority};

pub(crate) use quorate_transport::{ClientCertificate, Device, DeviceRefusal};

impl DeviceRules for GatewayContext {
    fn trusts_devices(&self) -> bool {
        let view = self.replication.view();
        view.configuration().security().store().authorities().next().is_some()
    }
}

/// Checks the PEM text of a `trust authority` statement.
///
/// # Errors
/// The reason why it cannot be used.
pub(crate) fn check_authority(pem: &str) -> Result<(), String> {
    check_device_authority(pem).map_err(str::to_owned)
}
