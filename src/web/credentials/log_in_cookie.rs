//! The cookie by which the console is logged in: a token of its principal.
//!
//! Browsers keep one cookie of a name for all ports of a host. So the name has the cluster in it, and the consoles of two
//! clusters on one machine do not log each other out.

use axum::http::{HeaderMap, header};

use quorate_domain::id::ClusterId;

/// The cookie over TLS. Browsers take a name that begins so only from this very host, and only over TLS.
const SECURE: &str = "__Host-quorate";
/// The cookie of a listener without TLS, which is on loopback.
const PLAIN: &str = "quorate";
/// What every cookie has: no script reads it, and no other site sends it.
const ATTRIBUTES: &str = "Path=/; HttpOnly; SameSite=Strict";

/// The cookie of one listener.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogInCookie {
    /// Whose console it is.
    pub(crate) cluster: ClusterId,
    /// Browsers reach the listener by TLS.
    pub(crate) is_secure: bool,
}

impl LogInCookie {
    /// The token of a request. Over TLS only a name counts that no other host can give a cookie: its page could have the
    /// browser use the node as somebody else.
    pub(crate) fn token(self, headers: &HeaderMap) -> Option<&str> {
        let lines = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs =
            lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.split_once('='));
        let own = self.name();
        let (_, token) =
            pairs.find(|(name, token)| name.trim() == own && !token.trim().is_empty())?;
        Some(token.trim())
    }

    /// The value of `Set-Cookie` that has a browser keep a token for so long.
    pub(crate) fn set(self, token: &str, seconds: u64) -> String {
        let secure = if self.is_secure { "; Secure" } else { "" };
        format!("{}={token}; Max-Age={seconds}; {ATTRIBUTES}{secure}", self.name())
    }

    /// The value that has it delete its cookie.
    pub(crate) fn delete(self) -> String {
        self.set("", 0)
    }

    fn name(self) -> String {
        format!("{}-{}", if self.is_secure { SECURE } else { PLAIN }, self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn tokens(cookie: LogInCookie, line: &str) -> Vec<String> {
        let value = HeaderValue::from_str(line).unwrap();
        let headers = HeaderMap::from_iter([(header::COOKIE, value)]);
        cookie.token(&headers).into_iter().map(str::to_owned).collect()
    }

    #[test]
    fn the_cookie_that_is_set_is_read_by_its_own_cluster() {
        for is_secure in [false, true] {
            let of = |cluster| LogInCookie { cluster: ClusterId(cluster), is_secure };
            let pair = |cluster, token| {
                let set = of(cluster).set(token, 60);
                assert_eq!(set.contains("; Secure"), is_secure);
                set.split_once(';').unwrap().0.to_owned()
            };
            let line = format!("theme=dark; {}; {}", pair(1, "0a"), pair(2, "0b"));
            assert_eq!(tokens(of(1), &line), ["0a"]);
            assert_eq!(tokens(of(2), &line), ["0b"]);
            assert!(tokens(of(3), &line).is_empty());
            let other = LogInCookie { is_secure: !is_secure, ..of(1) };
            assert!(tokens(other, &line).is_empty());
        }
    }
}
