//! Which form of an answer a client prefers, by its `Accept` (RFC 9110, 12.5.1).

use axum::http::{HeaderMap, header};

use crate::rest::topics::NDJSON;

/// The form of an answer unless the client prefers another.
const JSON: &str = "application/json";

/// Whether the client prefers lines to one JSON text. Between equal preferences the one that it names counts.
#[must_use]
pub(super) fn prefers_lines(headers: &HeaderMap) -> bool {
    let given = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let ranges: Vec<Range<'_>> =
        given.flat_map(|value| value.split(',')).map(Range::read).collect();
    let best = |form| ranges.iter().filter_map(|range| range.fits(form)).max_by_key(|fit| fit.0);
    let Some((precision, lines)) = best(NDJSON).filter(|(_, weight)| *weight > 0) else {
        return false;
    };
    let json = best(JSON).map_or(0, |(_, weight)| weight);
    lines > json || lines == json && precision == EXACT
}

/// How precisely a range names a form: itself, its main type, or any.
const EXACT: u8 = 2;

/// One element of the header.
struct Range<'a> {
    name: &'a str,
    /// In thousandths; 0: never.
    weight: u32,
}

impl<'a> Range<'a> {
    fn read(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let mut pairs = parts.filter_map(|part| part.split_once('='));
        let weight = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case("q"));
        let weight = weight.and_then(|(_, weight)| weight.trim().parse::<f32>().ok());
        // What cannot be read has no effect.
        Self { name, weight: (weight.unwrap_or(1.0).clamp(0.0, 1.0) * 1_000.0) as u32 }
    }

    /// How precisely it names a form, and its weight; none: it names others.
    fn fits(&self, form: &str) -> Option<(u8, u32)> {
        let main = form.split('/').next().unwrap_or_default();
        let precision = match self.name {
            name if name.eq_ignore_ascii_case(form) => EXACT,
            "*/*" | "*" => 0,
            name => {
                let any_of = name.strip_suffix("/*")?;
                any_of.eq_ignore_ascii_case(main).then_some(1)?
            }
        };
        Some((precision, self.weight))
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn the_form_that_a_client_prefers_is_found() {
        for (accept, expected) in [
            (&[][..], false),
            (&["application/x-ndjson"], true),
            (&["Application/X-NDJSON; charset=utf-8"], true),
            (&["application/x-ndjson, application/json"], true),
            (&["text/html", "application/x-ndjson"], true),
            (&["application/x-ndjson;q=0"], false),
            (&["application/x-ndjson;q=0.0, */*"], false),
            (&["application/x-ndjson; q=0.5, application/json"], false),
            (&["application/x-ndjson, application/json;q=0.9"], true),
            (&["application/*, application/json;q=0"], true),
            (&["*/*"], false),
            (&["text/html, application/xhtml+xml"], false),
            (&["application/x-ndjson;q=much"], true),
        ] {
            let mut given = HeaderMap::new();
            for value in accept {
                given.append(header::ACCEPT, HeaderValue::from_static(value));
            }
            assert_eq!(prefers_lines(&given), expected, "{accept:?}");
        }
    }
}
