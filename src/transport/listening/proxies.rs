//! The proxies that a node trusts to name their clients.

use std::net::IpAddr;

use ipnet::IpNet;

/// The header of HTTP in which a reverse proxy names its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForwardedHeader {
    /// `Forwarded` (RFC 7239).
    Forwarded,
    /// `X-Forwarded-For`.
    XForwardedFor,
}

/// The addresses of proxies, by the way in which they name their clients. A proxy passes on the header that it does not
/// write, so each is believed in one header only.
#[derive(Debug, Clone, Default)]
pub struct TrustedProxies {
    /// They begin each TCP connection with a header of the PROXY protocol.
    pub proxy_protocol: Vec<IpNet>,
    /// They write `Forwarded`.
    pub forwarded: Vec<IpNet>,
    /// They write `X-Forwarded-For`.
    pub x_forwarded_for: Vec<IpNet>,
}

impl TrustedProxies {
    /// Whether TCP connections from this address must begin with a PROXY header.
    #[must_use]
    pub fn sends_proxy_header(&self, address: IpAddr) -> bool {
        is_listed(&self.proxy_protocol, address)
    }

    /// The header in which requests from this address name their client; `None` if it is no reverse proxy.
    #[must_use]
    pub fn forwarded_header(&self, address: IpAddr) -> Option<ForwardedHeader> {
        if is_listed(&self.forwarded, address) {
            return Some(ForwardedHeader::Forwarded);
        }
        is_listed(&self.x_forwarded_for, address).then_some(ForwardedHeader::XForwardedFor)
    }
}

pub(super) fn is_listed(networks: &[IpNet], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&address.to_canonical()))
}
