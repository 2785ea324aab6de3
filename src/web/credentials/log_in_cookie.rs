//! The cookie by which the console is logged in: a token of its principal.
//!
//! Browsers keep one cookie of a name for all ports of a host. So the name has the cluster in it, and the consoles of two
//! clusters on one machine do not log each other out. Earlier versions set a name without the cluster: it is still read, and
//! never set.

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

/// A token that a browser has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CookieToken<'a> {
    /// The name of its cookie.
    name: &'a str,
    pub(crate) text: &'a str,
}

impl LogInCookie {
    /// The tokens of a request: that of this cluster first, then one that an earlier version has set. The latter may be of
    /// another cluster. Over TLS only names count that no other host can give a cookie: its page could have the browser use
    /// the node as somebody else.
    pub(crate) fn tokens(self, headers: &HeaderMap) -> impl Iterator<Item = CookieToken<'_>> {
        let lines = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.split_once('='));
        let tokens = pairs.map(|(name, text)| CookieToken { name: name.trim(), text: text.trim() });
        let tokens: Vec<_> = tokens.filter(|token| !token.text.is_empty()).collect();
        let named = |name: &str| tokens.iter().copied().find(|token| token.name == name);
        [named(&self.name()), named(self.former_name())].into_iter().flatten()
    }

    /// The value of `Set-Cookie` that has a browser keep a token for so long.
    pub(crate) fn set(self, token: &str, seconds: u64) -> String {
        self.line(&self.name(), token, seconds)
    }

    /// The value that has it delete its cookie.
    pub(crate) fn delete(self) -> String {
        self.set("", 0)
    }

    /// The same for the cookie that a token came by, if an earlier version has set it.
    pub(crate) fn delete_former(self, token: CookieToken<'_>) -> Option<String> {
        let is_former = token.name == self.former_name();
        is_former.then(|| self.line(token.name, "", 0))
    }

    fn name(self) -> String {
        format!("{}-{}", self.former_name(), self.cluster)
    }

    fn former_name(self) -> &'static str {
        if self.is_secure { SECURE } else { PLAIN }
    }

    fn line(self, name: &str, token: &str, seconds: u64) -> String {
        let secure = if self.is_secure { "; Secure" } else { "" };
        format!("{name}={token}; Max-Age={seconds}; {ATTRIBUTES}{secure}")
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn tokens(cookie: LogInCookie, line: &str) -> Vec<String> {
        let value = HeaderValue::from_str(line).unwrap();
        let headers = HeaderMap::from_iter([(header::COOKIE, value)]);
        cookie.tokens(&headers).map(|token| token.text.to_owned()).collect()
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

    #[test]
    fn the_name_of_earlier_versions_is_read_after_the_own_one() {
        let cookie = LogInCookie { cluster: ClusterId(1), is_secure: false };
        assert_eq!(tokens(cookie, "quorate=0a; quorate-0000000000000001=0b"), ["0b", "0a"]);
        assert_eq!(tokens(cookie, "quorate=0a; other=1"), ["0a"]);
        assert!(tokens(cookie, "quorate=; __Host-quorate=0a").is_empty());
        let former = CookieToken { name: "quorate", text: "0a" };
        assert!(cookie.delete_former(former).is_some_and(|line| line.starts_with("quorate=;")));
        let own = CookieToken { name: "quorate-0000000000000001", text: "0b" };
        assert_eq!(cookie.delete_former(own), None);
    }
}
