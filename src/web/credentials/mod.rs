//! Credentials of HTTP requests: the `Authorization` header, else the [cookie](log_in_cookie) of the console.

#[cfg(feature = "fuzzing")]
pub(super) mod fuzzing;
pub(super) mod log_in_cookie;
pub(super) mod ticket_calls;
mod ticket_lists;
pub(super) mod ticket_quorum;
mod ticket_room;
pub(super) mod ticket_users;
pub(super) mod tickets;

use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use self::log_in_cookie::LogInCookie;
use crate::problem::Problem;
use quorate_gateway::session::refusal::OpenRefused;
use quorate_protocol::handshake::Credentials;

/// The credentials that a request names; none if it names none.
///
/// # Errors
/// [`Problem`]: there are some, and they cannot be read.
pub(super) fn credentials_of(
    headers: &HeaderMap,
    cookie: LogInCookie,
) -> Result<Option<Credentials>, Problem> {
    match headers.get(header::AUTHORIZATION) {
        Some(value) => {
            let text = "the Authorization header must be Basic with NAME:PASSWORD in base64, or Bearer TOKEN";
            let read = of_authorization(value);
            read.map(Some).ok_or_else(|| Problem::from(OpenRefused::bad_credentials(text)))
        }
        None => Ok(cookie.token(headers).map(|token| Credentials::Token(token.to_owned()))),
    }
}

fn of_authorization(value: &HeaderValue) -> Option<Credentials> {
    let (scheme, given) = value.to_str().ok()?.split_once(' ')?;
    let given = given.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Token(given.to_owned()));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let pair = String::from_utf8(BASE64.decode(given).ok()?).ok()?;
    let (principal, password) = pair.split_once(':')?;
    let (principal, password) = (principal.to_owned(), password.to_owned());
    Some(Credentials::Password { principal, password })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::ClusterId;
    use quorate_protocol::ErrorCode;

    fn headers(name: header::HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_str(value).unwrap())])
    }

    #[test]
    fn both_schemes_are_read_and_others_refused() {
        let password = |principal: &str, password: &str| {
            let (principal, password) = (principal.to_owned(), password.to_owned());
            Ok(Some(Credentials::Password { principal, password }))
        };
        let cookie = LogInCookie { cluster: ClusterId(7), is_secure: true };
        let authorization = |value| credentials_of(&headers(header::AUTHORIZATION, value), cookie);
        assert_eq!(authorization("Basic YW5uOmE6Yg=="), password("ann", "a:b"));
        assert_eq!(authorization("basic  w6Q6"), password("ä", ""));
        let token = Ok(Some(Credentials::Token("0a".to_owned())));
        assert_eq!(authorization("Bearer 0a"), token);
        for wrong in ["", "Basic", "Basic ?", "Basic YW5u", "Digest a=b", "Basic /w=="] {
            let refused = authorization(wrong).unwrap_err();
            assert_eq!(refused.code, ErrorCode::BadCredentials, "{wrong:?}");
            assert!(refused.detail.starts_with("the Authorization header"), "{refused:?}");
        }
        assert_eq!(credentials_of(&HeaderMap::new(), cookie), Ok(None));
    }
}
