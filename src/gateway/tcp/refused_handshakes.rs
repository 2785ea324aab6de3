//! The log of failed TLS and WebSocket handshakes, and of bad proxy headers, on the TCP ports. A device rarely shows why it cannot connect.

use std::io;
use std::net::{IpAddr, SocketAddr};

use parking_lot::Mutex;
use rustls::{CertificateError, Error, PeerIncompatible, PeerMisbehaved};
use tokio::time::Instant;

use quorate_runtime::rate_limit::{AddressRateLimiters, Quota};
use quorate_runtime::telemetry::event;

/// Failed handshakes of one address that are logged as warnings: fewer than the log takes, so that other addresses appear.
const LOGGED_HANDSHAKES: Quota = Quota { count: 8, per_s: 1 };

/// Logs failed handshakes at a limited rate.
#[derive(Debug)]
pub(crate) struct RefusedHandshakes(Mutex<AddressRateLimiters>);

impl Default for RefusedHandshakes {
    fn default() -> Self {
        Self(Mutex::new(AddressRateLimiters::new(LOGGED_HANDSHAKES)))
    }
}

impl RefusedHandshakes {
    /// `network` is the client's, as limits count it. `has_greeted`: its ClientHello was read.
    pub(super) fn log(
        &self,
        remote: SocketAddr,
        network: Option<IpAddr>,
        error: &io::Error,
        has_greeted: bool,
        now: Instant,
    ) {
        let network = network.unwrap_or_else(|| remote.ip());
        match reason_of(error, has_greeted).filter(|_| self.may_log(network, now)) {
            Some(reason) => tracing::warn!(
                event = event::TLS_HANDSHAKE_FAILED,
                %remote,
                reason,
                %error,
                "a TLS handshake has failed"
            ),
            None => tracing::debug!(%remote, %error, "a TLS handshake has failed"),
        }
    }

    /// A request for a WebSocket was answered with this HTTP status. Its URL and headers may have secrets.
    pub(super) fn log_websocket(
        &self,
        remote: SocketAddr,
        network: Option<IpAddr>,
        status: u16,
        now: Instant,
    ) {
        let reason = match status {
            403 => "the origin or host is not allowed; add it to web.origins",
            404 => "no WebSocket has this path; MQTT is at /mqtt and /",
            _ => {
                "the path, the subprotocol, the version or the credentials do not fit; the answer says which"
            }
        };
        match self.may_log(network.unwrap_or_else(|| remote.ip()), now) {
            true => tracing::warn!(
                event = event::WEBSOCKET_REFUSED,
                %remote,
                status,
                reason,
                "a WebSocket handshake was refused"
            ),
            false => tracing::debug!(%remote, status, "a WebSocket handshake was refused"),
        }
    }

    /// A connection from `remote` is closed because of its PROXY header.
    pub(super) fn log_proxy_header(&self, remote: SocketAddr, reason: &str, now: Instant) {
        match self.may_log(remote.ip(), now) {
            true => tracing::warn!(
                event = event::PROXY_HEADER_REFUSED,
                %remote,
                reason,
                "a connection was refused because of the PROXY protocol"
            ),
            false => tracing::debug!(%remote, reason, "a PROXY header was refused"),
        }
    }

    /// The reverse proxy at `remote` has written no address into this header.
    pub(super) fn log_forwarded(&self, remote: SocketAddr, header: &str, now: Instant) {
        if self.may_log(remote.ip(), now) {
            tracing::warn!(
                event = event::CLIENT_NOT_FORWARDED,
                %remote,
                header,
                "a reverse proxy has not named its client"
            );
        }
    }

    fn may_log(&self, network: IpAddr, now: Instant) -> bool {
        self.0.lock().admit(network, now)
    }
}

/// The reason in an operator's terms; `None` if the client never began a handshake, like the check of a load balancer.
fn reason_of(error: &io::Error, has_greeted: bool) -> Option<&'static str> {
    let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return has_greeted.then_some(match error.kind() {
            io::ErrorKind::TimedOut => "the client did not finish the handshake in time",
            _ => "the client closed the connection, perhaps because it rejects the certificate",
        });
    };
    Some(match error {
        Error::PeerIncompatible(PeerIncompatible::SupportedVersionsExtensionRequired) => {
            "the client does not offer TLS 1.3, which mqtt.tls_version_min requires"
        }
        // Versions before 1.2 do not have this extension.
        Error::PeerIncompatible(
            PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => "the client offers no supported version of TLS",
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::NoSignatureSchemesInCommon
            | PeerIncompatible::NoKxGroupsInCommon,
        ) => {
            "the client offers no cipher suite for this certificate; it may need an RSA certificate"
        }
        Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) => {
            "the client's server name (SNI) is no host name; it must have no port, scheme or brackets"
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "the client's certificate chain is too long"
        }
        Error::InvalidCertificate(_) => {
            "the client's key does not match its certificate, or is of an unsupported kind"
        }
        Error::AlertReceived(_) => {
            "the client ended the handshake, usually because it rejects the certificate"
        }
        Error::InvalidMessage(_) if !has_greeted => "the client does not use TLS",
        _ => "the client violated the TLS protocol, or needs an unsupported feature",
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn a_connection_that_ends_before_its_first_message_is_no_failed_handshake() {
        for kind in [io::ErrorKind::UnexpectedEof, io::ErrorKind::TimedOut] {
            assert_eq!(reason_of(&kind.into(), false), None);
            assert!(reason_of(&kind.into(), true).is_some());
        }
        let old = Error::from(PeerIncompatible::SignatureAlgorithmsExtensionRequired);
        let reason = reason_of(&io::Error::new(io::ErrorKind::InvalidData, old), false);
        assert_eq!(reason, Some("the client offers no supported version of TLS"));
    }

    #[test]
    fn a_server_name_that_is_no_host_name_has_its_reason() {
        let name = Error::from(PeerMisbehaved::ServerNameMustContainOneHostName);
        let reason = reason_of(&io::Error::new(io::ErrorKind::InvalidData, name), false);
        assert!(reason.unwrap().contains("(SNI) is no host name"));
    }

    #[test]
    fn an_address_with_many_failures_is_logged_once_a_second() {
        let (refused, begin) = (RefusedHandshakes::default(), Clock::system().now());
        let logged = |(host, after_s): (u8, u64)| {
            let now = begin + Duration::from_secs(after_s);
            (0..999).filter(|_| refused.may_log([10, 0, 0, host].into(), now)).count()
        };
        assert_eq!([(1, 60), (1, 61), (2, 61)].map(logged), [8, 1, 8]);
    }
}
