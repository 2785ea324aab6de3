//! The addresses of a node.

use core::net::{IpAddr, SocketAddr};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// A host and port, in bytes of text.
pub const NODE_ADDRESS_BYTES_MAX: usize = 259;

/// `HOST:PORT`, where the host is a DNS name, an IPv4 address or an IPv6 address in brackets, and
/// the port is not 0. Names are not resolved here; cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeAddress {
    text: Arc<str>,
    host_bytes: usize,
}

impl NodeAddress {
    /// Checks and takes an address.
    ///
    /// # Errors
    /// [`NodeAddressError`] for anything else than `HOST:PORT`.
    pub fn parse(text: &str) -> Result<Self, NodeAddressError> {
        Self::checked(text).ok_or_else(|| NodeAddressError { text: text.to_owned() })
    }

    fn checked(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let port_good = port.bytes().all(|byte| byte.is_ascii_digit())
            && port.parse::<u16>().is_ok_and(|port| port != 0);
        let host_good = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?.parse::<core::net::Ipv6Addr>().is_ok(),
            None => {
                let label = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
                !host.is_empty() && host.bytes().all(label)
            }
        };
        (port_good && host_good && text.len() <= NODE_ADDRESS_BYTES_MAX)
            .then(|| Self { text: text.into(), host_bytes: host.len() })
    }

    /// The text, as given.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The host without brackets, as a certificate names it.
    #[must_use]
    pub fn host(&self) -> &str {
        let host = self.text.get(..self.host_bytes).unwrap_or_default();
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    /// The port, never 0.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.text.get(self.host_bytes + 1..).and_then(|port| port.parse().ok()).unwrap_or_default()
    }

    /// The socket address, if the host is an IP address.
    #[must_use]
    pub fn socket(&self) -> Option<SocketAddr> {
        self.host().parse().ok().map(|ip: IpAddr| SocketAddr::new(ip, self.port()))
    }

    /// This address for a peer that reached the node at `seen`: a node that listens on all
    /// interfaces cannot know by which address others reach it.
    #[must_use]
    pub fn reached_at(&self, seen: IpAddr) -> Self {
        match self.socket() {
            Some(socket) if socket.ip().is_unspecified() => {
                Self::from_socket(SocketAddr::new(seen.to_canonical(), self.port()))
                    .unwrap_or_else(|| self.clone())
            }
            _ => self.clone(),
        }
    }

    /// The address of a socket; none if its port is 0.
    #[must_use]
    pub fn from_socket(socket: SocketAddr) -> Option<Self> {
        Self::checked(&socket.to_string())
    }
}

impl FromStr for NodeAddress {
    type Err = NodeAddressError;

    fn from_str(text: &str) -> Result<Self, NodeAddressError> {
        Self::parse(text)
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl fmt::Debug for NodeAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "NodeAddress({})", self.text)
    }
}

/// A text that is not a node address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an address such as 10.0.0.1:7401, [::1]:7401 or n1.example:7401")]
pub struct NodeAddressError {
    /// What was given.
    pub text: String,
}

const PLAIN: &str = "http://";
const ENCRYPTED: &str = "https://";

/// Where browsers reach a node, and the origin of a page: `https://HOST:PORT` or `http://HOST:PORT`. In
/// lower case and without the port that the scheme implies, as browsers write it, so that equal addresses
/// have equal texts. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WebAddress {
    text: Arc<str>,
    address: NodeAddress,
}

impl WebAddress {
    /// The node at this address; `is_plain`: without encryption.
    #[must_use]
    pub fn new(address: &NodeAddress, is_plain: bool) -> Self {
        let lower = address.as_str().to_ascii_lowercase();
        let address = NodeAddress::checked(&lower).unwrap_or_else(|| address.clone());
        let (scheme, implied) = if is_plain { (PLAIN, 80) } else { (ENCRYPTED, 443) };
        let shown = match address.port() == implied {
            true => address.text.get(..address.host_bytes).unwrap_or_default(),
            false => address.as_str(),
        };
        let text = format!("{scheme}{shown}").into();
        Self { text, address }
    }

    /// Checks and takes an address.
    ///
    /// # Errors
    /// [`WebAddressError`] for anything else than scheme, host and port.
    pub fn parse(text: &str) -> Result<Self, WebAddressError> {
        Self::checked(text).ok_or_else(|| WebAddressError { text: text.to_owned() })
    }

    fn checked(text: &str) -> Option<Self> {
        let lower = text.to_ascii_lowercase();
        let (is_plain, rest, implied) = match lower.strip_prefix(PLAIN) {
            Some(rest) => (true, rest, 80),
            None => (false, lower.strip_prefix(ENCRYPTED)?, 443),
        };
        let address = NodeAddress::checked(rest)
            .or_else(|| NodeAddress::checked(&format!("{rest}:{implied}")))?;
        Some(Self::new(&address, is_plain))
    }

    /// The node that a client is to reach over WebSocket, as `wss://HOST:PORT` or `ws://HOST:PORT` names it; none for
    /// any other text.
    #[must_use]
    pub fn of_web_socket(text: &str) -> Option<Self> {
        let (scheme, address) = text.split_once("://")?;
        match scheme {
            "wss" => Self::checked(&format!("{ENCRYPTED}{address}")),
            "ws" => Self::checked(&format!("{PLAIN}{address}")),
            _ => None,
        }
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Host and port.
    #[must_use]
    pub fn address(&self) -> &NodeAddress {
        &self.address
    }

    /// Whether it is without encryption.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.text.starts_with(PLAIN)
    }

    /// As [`NodeAddress::reached_at`].
    #[must_use]
    pub fn reached_at(&self, seen: IpAddr) -> Self {
        Self::new(&self.address.reached_at(seen), self.is_plain())
    }
}

impl fmt::Display for WebAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl fmt::Debug for WebAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "WebAddress({})", self.text)
    }
}

/// A text that is not a web address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an address such as https://n1.example:7403 or http://127.0.0.1:7403")]
pub struct WebAddressError {
    /// What was given.
    pub text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_host_and_port() {
        for (text, host, port) in [
            ("127.0.0.1:7401", "127.0.0.1", 7401),
            ("[::1]:1", "::1", 1),
            ("n1.example:65535", "n1.example", 65_535),
            ("localhost:7400", "localhost", 7_400),
        ] {
            let address = NodeAddress::parse(text).unwrap();
            assert_eq!((address.as_str(), address.host(), address.port()), (text, host, port));
        }
        for bad in [
            "",
            ":1",
            "a",
            "a:",
            "a:0",
            "a:65536",
            "a:+1",
            "::1:7401",
            "[::1]",
            "[x]:1",
            "a b:1",
            "quic://a:1",
            &format!("{}:1", "a".repeat(300)),
        ] {
            assert!(bad.parse::<NodeAddress>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_wildcard_is_where_it_was_reached() {
        let seen: IpAddr = "10.1.2.3".parse().unwrap();
        let reached = |text: &str| NodeAddress::parse(text).unwrap().reached_at(seen);
        assert_eq!(reached("0.0.0.0:7401").as_str(), "10.1.2.3:7401");
        assert_eq!(reached("[::]:7401").as_str(), "10.1.2.3:7401");
        assert_eq!(reached("10.9.9.9:7401").as_str(), "10.9.9.9:7401");
        assert_eq!(reached("n1:7401").as_str(), "n1:7401");
    }
    #[test]
    fn web_addresses_are_written_as_browsers_do() {
        for (text, shown, address, is_plain) in [
            ("http://127.0.0.1:7403", "http://127.0.0.1:7403", "127.0.0.1:7403", true),
            ("HTTPS://App.Example", "https://app.example", "app.example:443", false),
            ("https://app.example:443", "https://app.example", "app.example:443", false),
            ("https://app.example:80", "https://app.example:80", "app.example:80", false),
            ("http://[::1]", "http://[::1]", "[::1]:80", true),
        ] {
            let web = WebAddress::parse(text).unwrap();
            assert_eq!((web.as_str(), web.address().as_str()), (shown, address));
            assert_eq!(web.is_plain(), is_plain);
            assert_eq!(WebAddress::parse(shown), Ok(web));
        }
        for bad in [
            "",
            "null",
            "app.example",
            "https://",
            "https://a/b",
            "ws://a",
            "https://u@a",
            "http://a:0",
        ] {
            assert!(WebAddress::parse(bad).is_err(), "{bad}");
        }
        for (text, found) in [
            ("wss://n1.example:7403", Some("https://n1.example:7403")),
            ("ws://[::1]:7403", Some("http://[::1]:7403")),
            ("https://n1.example", None),
            ("ws:7400", None),
            ("wsS://n1.example", None),
        ] {
            let web = WebAddress::of_web_socket(text);
            assert_eq!(web.as_ref().map(WebAddress::as_str), found, "{text}");
        }
        let any = WebAddress::parse("http://0.0.0.0:7403").unwrap();
        assert_eq!(any.reached_at([10, 1, 2, 3].into()).as_str(), "http://10.1.2.3:7403");
    }
}
