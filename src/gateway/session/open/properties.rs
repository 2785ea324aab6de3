//! The properties of a new session.

use std::collections::BTreeMap;

use crate::context::GatewayContext;
use crate::session::refusal::OpenRefused;
use quorate_domain::limits::CLIENT_ID_BYTES_MAX;
use quorate_domain::session::delivery_settings::DeliverySettings;
use quorate_domain::session::profile::CLIENT_ID;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Hello;

/// Fixed properties that a client may choose if a rule trusts it.
const PLACE: [&str; 4] = ["$Country", "$Language", "$Latitude", "$Longitude"];

/// Fixed properties, and those of the client's that it may choose.
pub(super) fn properties(
    context: &GatewayContext,
    hello: &Hello,
    principal: &str,
) -> Result<BTreeMap<String, String>, OpenRefused> {
    let view = context.replication.view();
    let store = view.configuration().security().store();
    // A client must not fill in for a claim that its token lacks.
    let issuer = store.split_external(principal).map(|(issuer, _)| issuer);
    let is_own = |key: &str, value: &str| {
        if issuer.is_some_and(|name| store.property_mappings(name).any(|(_, it)| it == key)) {
            return false;
        }
        let is_free = !key.starts_with('$') || key == CLIENT_ID || DeliverySettings::has(key);
        let may_be_trusted = !key.starts_with('$') || PLACE.contains(&key);
        match store.trusts(key, value) {
            Some(is_trusted) if may_be_trusted => is_trusted,
            _ => is_free,
        }
    };
    let own = hello.properties.iter().filter(|(key, value)| is_own(key, value));
    let mut properties: BTreeMap<_, _> =
        own.map(|(key, value)| (key.clone(), value.clone())).collect();
    for (key, value) in &properties {
        DeliverySettings::check(key, value)
            .map_err(|error| OpenRefused::new(ErrorCode::InvalidSessionChange, error))?;
    }
    if let Some(id) = properties.get(CLIENT_ID) {
        // Otherwise an anonymous client could end the sessions of others.
        let text = match principal.is_empty() {
            true => Some("a client identifier needs a principal and its password".to_owned()),
            false => (!(1..=CLIENT_ID_BYTES_MAX).contains(&id.len()))
                .then(|| format!("a client identifier has 1 to {CLIENT_ID_BYTES_MAX} bytes")),
        };
        if let Some(text) = text {
            return Err(OpenRefused::new(ErrorCode::InvalidSessionChange, text));
        }
    }
    properties.insert("$Principal".to_owned(), principal.to_owned());
    let client: String = hello.client.chars().take(128).collect();
    properties.insert("$Client".to_owned(), client);
    Ok(properties)
}
