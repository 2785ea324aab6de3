//! What the target of a request names: a topic path, and parameters.

use std::borrow::Cow;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

use crate::problem::Problem;
use quorate_domain::id::{Index, Position};
use quorate_domain::topic::path::TopicPath;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Level;

/// Parameters of one request.
const PARAMETERS_MAX: usize = 300;

/// The path of the topic that the URL path after `prefix` names.
///
/// An encoded slash separates segments too, which have none: by OpenAPI a client sends `a%2Fb` for the parameter `a/b`.
///
/// # Errors
/// [`Problem`] says what is wrong with it.
pub(super) fn topic_path(url_path: &str, prefix: &str) -> Result<TopicPath, Problem> {
    let invalid = |text: &dyn ToString| Problem::new(ErrorCode::InvalidPath, text.to_string());
    let encoded = url_path.strip_prefix(prefix).unwrap_or_default();
    let path = decode(encoded)
        .ok_or_else(|| invalid(&format!("{encoded:?} is not percent-encoded UTF-8")))?;
    TopicPath::parse(&path).map_err(|error| invalid(&error))
}

/// Decodes a text in percent-encoding; none: it is not UTF-8, or a `%` is not followed by two digits. The library alone
/// would pass such a `%` through.
fn decode(text: &str) -> Option<Cow<'_, str>> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_decode_str(text).decode_utf8().ok();
    decoded.filter(|_| text.split('%').skip(1).all(is_escape))
}

/// The parameters of a request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Reads those of a URL, which may have these names. Another name is refused: it is a mistake more often
    /// than not, and would be without effect.
    ///
    /// # Errors
    /// [`Problem`] says what is wrong.
    pub(crate) fn read(query: Option<&str>, names: &[&str]) -> Result<Self, Problem> {
        let invalid = |text: String| Problem::new(ErrorCode::InvalidFetch, text);
        let query = query.unwrap_or_default();
        // The parser would replace invalid UTF-8 instead of refusing it.
        if let Some(pair) = query.split('&').find(|pair| decode(pair).is_none()) {
            return Err(invalid(format!("the parameter {pair:?} is not percent-encoded UTF-8")));
        }
        let mut read = Vec::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
            if !names.contains(&&*name) {
                let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                return Err(invalid(format!(
                    "{name:?} is not a parameter of this endpoint; the parameters are: {known}"
                )));
            }
            if read.len() == PARAMETERS_MAX {
                return Err(invalid(format!(
                    "a request can have at most {PARAMETERS_MAX} parameters"
                )));
            }
            read.push((name, value));
        }
        Ok(Self(read))
    }

    /// The values of a parameter that may be repeated.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(move |(other, _)| other == name);
        named.map(|(_, value)| value.as_str())
    }

    /// The value of a parameter, if it is given.
    ///
    /// # Errors
    /// [`Problem`]: it is given more than once, or it is not of this type.
    pub(crate) fn one<T: FromStr>(&self, name: &str) -> Result<Option<T>, Problem> {
        let invalid = |text: String| Problem::new(ErrorCode::InvalidFetch, text);
        let mut values = self.all(name);
        let Some(value) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            return Err(invalid(format!("the parameter {name} is given twice")));
        }
        let wrong =
            |_| invalid(format!("the parameter {name} cannot be {value:?}: see /openapi.json"));
        value.parse().map(Some).map_err(wrong)
    }

    /// The parameters `read` and `at_least`.
    pub(super) fn freshness(&self) -> Result<(Level, Option<Index>), Problem> {
        let level = match self.one::<String>("read")?.as_deref() {
            Some("local") => Level::Local,
            // HTTP has no session that could remember the caller's writes through other nodes.
            None | Some("linearizable") => Level::Linearizable,
            Some(other) => {
                let text =
                    format!("the parameter read must be local or linearizable, not {other:?}");
                return Err(Problem::new(ErrorCode::InvalidFetch, text));
            }
        };
        Ok((level, self.one::<Position>("at_least")?.map(|it| it.index)))
    }

    /// The same parameters in a URL, but for one that has another value.
    #[must_use]
    pub(super) fn with(&self, name: &str, value: &str) -> String {
        let others = self.0.iter().filter(|(other, _)| other != name);
        let others = others.map(|(name, value)| (name.as_str(), value.as_str()));
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(others).append_pair(name, value).finish()
    }

    /// One selector of all that are given.
    ///
    /// # Errors
    /// [`Problem`]: there is none.
    pub(crate) fn selector(&self) -> Result<String, Problem> {
        let selectors: Vec<&str> = self.all("select").collect();
        match selectors.as_slice() {
            [] => {
                let text = "specify a selector, such as ?select=prices/gold or ?select=%3Fprices//";
                Err(Problem::new(ErrorCode::InvalidSelector, text))
            }
            [selector] => Ok((*selector).to_owned()),
            several => {
                // Without the mark, a leading slash would belong to the selector before it.
                let marked =
                    |text: &&str| format!("{}{text}", if text.starts_with('/') { ">" } else { "" });
                Ok(format!("#{}", several.iter().map(marked).collect::<Vec<_>>().join("////")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_decoded() {
        for (url, expected) in [
            ("/t/a", Some("a")),
            ("/t/a/b%20c", Some("a/b c")),
            ("/t/%C3%A4/+%2B", Some("ä/++")),
            ("/t/100%25", Some("100%")),
            ("/t/a%2Fb", Some("a/b")),
            ("/t/a%2fb/c", Some("a/b/c")),
            ("/t/a%2F/b", None),
            ("/t/a%252Fb", Some("a%2Fb")),
            ("/t/", None),
            ("/t/a/", None),
            ("/t/a//b", None),
            ("/t/%", None),
            ("/t/%4", None),
            ("/t/%+1", None),
            ("/t/%FF", None),
            ("/other", None),
        ] {
            let path = topic_path(url, "/t/");
            assert_eq!(path.as_ref().map(TopicPath::as_str).ok(), expected, "{url}");
            if let Err(problem) = path {
                assert_eq!(problem.code, ErrorCode::InvalidPath);
            }
        }
    }

    #[test]
    fn what_is_encoded_is_decoded() {
        for text in ["a/b", "ä b+c&d=e%", "\0~._-"] {
            let query = Parameters::default().with("after", text);
            let parameters = Parameters::read(Some(&query), &["after"]).unwrap();
            assert_eq!(parameters.all("after").collect::<Vec<_>>(), [text]);
        }
    }

    #[test]
    fn parameters_are_read_and_unknown_ones_refused() {
        let read = |query| Parameters::read(Some(query), &["select", "limit"]);
        let parameters = read("select=?a.*//&limit=5&&select=b%26+c").unwrap();
        assert_eq!(parameters.all("select").collect::<Vec<_>>(), ["?a.*//", "b& c"]);
        assert_eq!(parameters.one::<u32>("limit"), Ok(Some(5)));
        assert_eq!(parameters.one::<String>("other"), Ok(None));
        assert!(parameters.one::<String>("select").is_err());
        assert_eq!(parameters.selector().as_deref(), Ok("#?a.*//////b& c"));
        assert_eq!(read("select=?a&select=/b").unwrap().selector().as_deref(), Ok("#?a////>/b"));
        assert_eq!(read("select=a").unwrap().selector().as_deref(), Ok("a"));
        assert_eq!(
            parameters.with("limit", "a/+"),
            "select=%3Fa.*%2F%2F&select=b%26+c&limit=a%2F%2B"
        );
        assert!(read("limit=many").unwrap().one::<u32>("limit").is_err());
        assert!(read("").unwrap().selector().is_err());
        for wrong in
            ["selector=a", "select=%", "select=%FF", "=", &"limit=1&".repeat(PARAMETERS_MAX + 1)]
        {
            assert!(read(wrong).is_err(), "{wrong:.20}");
        }
        assert_eq!(Parameters::read(None, &[]), Ok(Parameters::default()));
    }
}
