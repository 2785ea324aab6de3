//! The client of an HTTP request that has come through reverse proxies: `Forwarded` (RFC 7239) and `X-Forwarded-For`.
//!
//! Each proxy appends the address that it has seen to whatever the client has sent. So a header is read from its end, and
//! only as long as the entry was written by a trusted proxy. The client's own text is never parsed.

use std::net::{IpAddr, SocketAddr};

use quorate_transport::ForwardedHeader;

/// The most proxies that a request may have passed.
const HOPS_MAX: usize = 16;

/// The last address in a header's `lines` that is no proxy, or else the first. Its port is 0 if the header has none.
/// `None`: there is no entry, or the last one has no address.
pub(super) fn client_in<'a>(
    header: ForwardedHeader,
    lines: impl DoubleEndedIterator<Item = &'a [u8]>,
    is_proxy: impl Fn(IpAddr) -> bool,
) -> Option<SocketAddr> {
    let mut client = None;
    for entry in lines.rev().flat_map(|line| from_end(line, b',')).take(HOPS_MAX) {
        let node = match header {
            ForwardedHeader::Forwarded => node_in(entry),
            ForwardedHeader::XForwardedFor => Some(entry),
        };
        let Some(address) = node.and_then(address_of) else { break };
        client = Some(address);
        if !is_proxy(address.ip()) {
            break;
        }
    }
    client
}

/// The trimmed parts of a list, last first. A separator within quotes does not count.
fn from_end(list: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let (mut rest, mut is_quoted) = (Some(list), false);
    std::iter::from_fn(move || {
        let text = rest.take()?;
        for (at, byte) in text.iter().enumerate().rev() {
            let before = text.get(..at)?;
            // The quote that opens a value follows `=`, so one after a backslash is part of the value.
            if *byte == b'"' && !(is_quoted && before.ends_with(b"\\")) {
                is_quoted = !is_quoted;
            } else if *byte == separator && !is_quoted {
                rest = Some(before);
                return Some(text.get(at + 1..)?.trim_ascii());
            }
        }
        Some(text.trim_ascii())
    })
}

/// The value of the only parameter `for` in an entry of `Forwarded`, without its quotes.
fn node_in(entry: &[u8]) -> Option<&[u8]> {
    let mut nodes = from_end(entry, b';').filter_map(|parameter| {
        let (name, value) = parameter.split_at_checked(4)?;
        name.eq_ignore_ascii_case(b"for=").then_some(value)
    });
    let node = nodes.next()?;
    let unquoted = node.strip_prefix(b"\"").and_then(|node| node.strip_suffix(b"\""));
    nodes.next().is_none().then_some(unquoted.unwrap_or(node))
}

/// An IP address, with or without brackets and port. A port that is no number has been hidden by the proxy.
fn address_of(node: &[u8]) -> Option<SocketAddr> {
    let node = std::str::from_utf8(node).ok()?;
    let (host, port) = match node.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None if node.matches(':').count() == 1 => node.split_once(':')?,
        None => (node, ""),
    };
    let port = port.trim_start_matches(':').parse().unwrap_or(0);
    Some(SocketAddr::new(host.parse::<IpAddr>().ok()?.to_canonical(), port))
}

/// The body of a fuzz target: no text of a client changes the address that a proxy appends to it.
///
/// # Panics
/// If one does.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_forwarded_header(bytes: &[u8]) {
    for (header, appended) in [
        (ForwardedHeader::Forwarded, ", for=192.0.2.7;proto=https"),
        (ForwardedHeader::XForwardedFor, ", 192.0.2.7"),
    ] {
        let _any = client_in(header, std::iter::once(bytes), |_| true);
        let line = [bytes, appended.as_bytes()].concat();
        let client = client_in(header, std::iter::once(line.as_slice()), |_| false);
        assert_eq!(client, Some(SocketAddr::from(([192, 0, 2, 7], 0))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The proxies are in 10.0.0.0/8.
    fn client(header: ForwardedHeader, lines: &str) -> String {
        let is_proxy = |address: IpAddr| address.to_string().starts_with("10.");
        let client = client_in(header, lines.lines().map(str::as_bytes), is_proxy);
        client.map(|client| client.to_string()).unwrap_or_default()
    }

    #[test]
    fn x_forwarded_for_is_believed_up_to_the_first_address_that_is_no_proxy() {
        for (lines, expected) in [
            ("192.0.2.7", "192.0.2.7:0"),
            ("198.51.100.1, 192.0.2.7:81", "192.0.2.7:81"),
            ("198.51.100.1\n192.0.2.7, 10.0.0.2\n10.0.0.3", "192.0.2.7:0"),
            ("2001:db8::7", "[2001:db8::7]:0"),
            ("::ffff:192.0.2.7", "192.0.2.7:0"),
            ("10.0.0.2, 10.0.0.3", "10.0.0.2:0"),
            ("198.51.100.1, unknown, 10.0.0.3", "10.0.0.3:0"),
            ("198.51.100.1, unknown", ""),
            ("198.51.100.1,", ""),
            ("", ""),
        ] {
            assert_eq!(client(ForwardedHeader::XForwardedFor, lines), expected, "{lines}");
        }
    }

    #[test]
    fn forwarded_is_read_with_its_quotes() {
        for (lines, expected) in [
            ("for=198.51.100.1, proto=https;For=192.0.2.7", "192.0.2.7:0"),
            (r#"for="[2001:db8::7]:81", for=10.0.0.2"#, "[2001:db8::7]:81"),
            (r#"for="192.0.2.7:_hidden""#, "192.0.2.7:0"),
            (r#"for=192.0.2.7;host="a,for=198.51.100.1""#, "192.0.2.7:0"),
            (r#"for=192.0.2.7;host="a;for=198.51.100.1;\",b\\""#, "192.0.2.7:0"),
            ("for=192.0.2.7;for=198.51.100.1", ""),
            ("for=198.51.100.1, for=_hidden", ""),
            ("for=198.51.100.1, proto=https", ""),
        ] {
            assert_eq!(client(ForwardedHeader::Forwarded, lines), expected, "{lines}");
        }
        for forged in [r#"for="198.51.100.1"#, "\\", "for=198.51.100.1;x=\"\u{e9}"] {
            fuzz_forwarded_header(forged.as_bytes());
        }
    }
}
