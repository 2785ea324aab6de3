//! How the body of a request is written: its coding (gzip, or none) and its charset (UTF-8).
//!
//! A compressed body is decompressed piece by piece, as it is read. So the limits of a value and of a line hold for what
//! comes out, and a small body that would become huge is refused when it passes them.

use std::error::Error;
use std::io::{self, BufRead, Read};

use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::{Buf as _, Bytes};
use flate2::bufread::MultiGzDecoder;
use futures::StreamExt as _;

use crate::problem::Problem;
use quorate_protocol::ErrorCode;

/// What is decompressed at once, in bytes.
const PIECE_BYTES: usize = 64 * 1024;
/// The only coding of bodies.
const GZIP: &str = "gzip";

/// Among the extensions of a request: its body was compressed, so that it is not what is stored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Decompressed;

/// Has handlers read a compressed body as if it had come plain. Returns the refusal if the node cannot read its coding.
pub(super) fn decompress(request: &mut Request) -> Option<Response> {
    if let Err(problem) = check_transfer_coding(request.headers()) {
        return Some(problem.into_response());
    }
    match is_compressed(request.headers()) {
        Ok(false) => {}
        Ok(true) => {
            let headers = request.headers_mut();
            headers.remove(header::CONTENT_ENCODING);
            headers.remove(header::CONTENT_LENGTH);
            request.extensions_mut().insert(Decompressed);
            *request.body_mut() = decompressed(std::mem::take(request.body_mut()));
        }
        Err(problem) => {
            let mut refusal = problem.into_response();
            let known = HeaderValue::from_static(GZIP);
            refusal.headers_mut().insert(header::ACCEPT_ENCODING, known);
            return Some(refusal);
        }
    }
    None
}

/// Refuses a transfer coding beside `chunked` (RFC 9112 §6.1): the HTTP library passes such a body on undecoded.
fn check_transfer_coding(headers: &HeaderMap) -> Result<(), Problem> {
    let given = headers.get_all(header::TRANSFER_ENCODING).iter();
    let mut codings =
        given.flat_map(|value| value.to_str().unwrap_or("?").split(',')).map(str::trim);
    match codings.find(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case("chunked")) {
        None => Ok(()),
        Some(coding) => {
            let text = format!(
                "a body with the Transfer-Encoding {coding:?} cannot be read: use Content-Encoding for {GZIP}"
            );
            Err(Problem::new(ErrorCode::Malformed, text).with_status(StatusCode::NOT_IMPLEMENTED))
        }
    }
}

/// Whether the body is compressed.
///
/// # Errors
/// [`Problem`]: in another way than by gzip, or more than once.
fn is_compressed(headers: &HeaderMap) -> Result<bool, Problem> {
    let given = headers.get_all(header::CONTENT_ENCODING).iter();
    let given: Vec<_> = given.map(|value| value.to_str().unwrap_or("?")).collect();
    let codings = given.iter().flat_map(|value| value.split(',')).map(str::trim);
    let is_coding = |coding: &&str| !coding.is_empty() && !coding.eq_ignore_ascii_case("identity");
    let codings: Vec<_> = codings.filter(is_coding).collect();
    match codings.as_slice() {
        [] => Ok(false),
        [one] if one.eq_ignore_ascii_case(GZIP) || one.eq_ignore_ascii_case("x-gzip") => Ok(true),
        _ => {
            let text = format!(
                "a body with the Content-Encoding {:?} cannot be read: send it with {GZIP}, or uncompressed",
                given.join(", ")
            );
            Err(unsupported(text))
        }
    }
}

/// A body that is not written in a way that the node reads.
fn unsupported(text: impl ToString) -> Problem {
    let problem = Problem::new(ErrorCode::IncompatibleValue, text);
    problem.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE)
}

/// The part of a compressed body that has come and is not decompressed yet.
#[derive(Debug, Default)]
struct Received {
    part: Bytes,
    is_over: bool,
}

impl Read for Received {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(into)?;
        self.consume(read);
        Ok(read)
    }
}

impl BufRead for Received {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        // The decoder continues where it was when more has come.
        match self.part.is_empty() && !self.is_over {
            true => Err(io::ErrorKind::WouldBlock.into()),
            false => Ok(&self.part),
        }
    }

    fn consume(&mut self, bytes: usize) {
        self.part.advance(bytes);
    }
}

/// A body that cannot be decompressed.
#[derive(Debug, thiserror::Error)]
#[error("the Content-Encoding is gzip, but the body is not complete, valid gzip: {0}")]
struct NotGzip(io::Error);

fn decompressed(body: Body) -> Body {
    let begin = Some((body.into_data_stream(), MultiGzDecoder::new(Received::default())));
    Body::from_stream(futures::stream::unfold(begin, |state| async {
        let (mut body, mut decoder) = state?;
        match next_piece(&mut body, &mut decoder).await {
            Ok(piece) if piece.is_empty() => None,
            Ok(piece) => Some((Ok(piece), Some((body, decoder)))),
            Err(error) => Some((Err(error), None)),
        }
    }))
}

/// The next piece of the plain body; empty: it was the last.
async fn next_piece(
    body: &mut BodyDataStream,
    decoder: &mut MultiGzDecoder<Received>,
) -> Result<Bytes, Box<dyn Error + Send + Sync>> {
    // A small body may have thousands of pieces, and others are served between them.
    tokio::task::yield_now().await;
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        match decoder.read(&mut piece) {
            Ok(bytes) => {
                piece.truncate(bytes);
                // The reader may keep a few bytes for long.
                piece.shrink_to_fit();
                return Ok(piece.into());
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let received = decoder.get_mut();
                match body.next().await {
                    Some(part) => received.part = part?,
                    None => received.is_over = true,
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(NotGzip(error).into()),
        }
    }
}

/// Why a body could not be read to its end, if that is the fault of its content.
pub(super) fn fault_of(error: &(dyn Error + 'static)) -> Option<Problem> {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let fault = causes.filter_map(|cause| cause.downcast_ref::<NotGzip>()).next();
    fault.map(|fault| Problem::new(ErrorCode::IncompatibleValue, fault))
}

/// Whether a body is text in UTF-8 by its `Content-Type`. A charset that agrees with UTF-8 in ASCII is accepted for a text
/// of nothing else: some libraries name theirs whatever the text is.
///
/// # Errors
/// [`Problem`]: it has another charset.
pub(super) fn check_charset(headers: &HeaderMap, text: &[u8]) -> Result<(), Problem> {
    let given = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let parameters = given.unwrap_or_default().split(';').skip(1);
    let mut pairs = parameters.filter_map(|parameter| parameter.split_once('='));
    let charset = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"));
    let Some((_, charset)) = charset else { return Ok(()) };
    let charset = charset.trim().trim_matches('"').to_ascii_lowercase();
    let agrees = ["us-ascii", "ascii", "iso-8859-", "latin", "windows-125"];
    let is_utf_8 = matches!(&*charset, "utf-8" | "utf8");
    if is_utf_8 || text.is_ascii() && agrees.iter().any(|name| charset.starts_with(name)) {
        return Ok(());
    }
    Err(unsupported(format!("text with the charset {charset:?} cannot be read: send it in UTF-8")))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::io::Write as _;

    use axum::body::to_bytes;
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    }

    /// Decompresses a body that comes in parts of so many bytes.
    async fn plain(compressed: &[u8], part_bytes: usize) -> Result<Bytes, axum::Error> {
        let parts = compressed.chunks(part_bytes).map(Bytes::copy_from_slice);
        let parts: Vec<_> = parts.map(Ok::<_, Infallible>).collect();
        let body = decompressed(Body::from_stream(futures::stream::iter(parts)));
        to_bytes(body, 1024 * 1024).await
    }

    #[tokio::test]
    async fn a_body_is_decompressed_however_it_comes() {
        let text: Vec<u8> = (0..200_000_u32).flat_map(u32::to_le_bytes).collect();
        let two = [gzip(&text), gzip(b"the end")].concat();
        for part_bytes in [1, 1_000, two.len()] {
            let plain = plain(&two, part_bytes).await.unwrap();
            assert_eq!(plain, [&text[..], b"the end"].concat(), "{part_bytes}");
        }
        assert_eq!(plain(&gzip(b""), 5).await.unwrap(), "");
    }

    #[tokio::test]
    async fn a_body_that_is_no_gzip_is_at_fault_and_one_that_becomes_huge_is_cut() {
        let whole = gzip(b"a text");
        let mut wrong = whole.clone();
        wrong[12] ^= 0xff;
        for body in [&whole[..whole.len() - 1], &wrong, b"plain", b""] {
            let error = plain(body, 4).await.unwrap_err();
            assert!(fault_of(&error).is_some_and(|fault| fault.status == 400), "{error}");
        }
        let bomb = gzip(&vec![b' '; 64 * 1024 * 1024]);
        let error = plain(&bomb, 16 * 1024).await.unwrap_err();
        assert!(bomb.len() < 100_000 && fault_of(&error).is_none(), "{error}");
    }

    #[test]
    fn codings_and_charsets_are_known_or_refused() {
        let headers = |name, value| HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
        for (value, expected) in [
            ("gzip", Some(true)),
            ("X-GZip", Some(true)),
            ("identity, gzip", Some(true)),
            ("identity", Some(false)),
            ("", Some(false)),
            ("br", None),
            ("gzip, gzip", None),
        ] {
            let found = is_compressed(&headers(header::CONTENT_ENCODING, value));
            assert_eq!(found.ok(), expected, "{value}");
        }
        assert_eq!(is_compressed(&HeaderMap::new()), Ok(false));
        for (value, status) in [("Chunked", None), ("gzip, chunked", Some(501))] {
            let refusal = check_transfer_coding(&headers(header::TRANSFER_ENCODING, value)).err();
            assert_eq!(refusal.map(|problem| problem.status.as_u16()), status, "{value}");
        }
        for (value, ascii, other) in [
            ("text/plain", true, true),
            ("text/plain; charset=UTF-8", true, true),
            ("text/plain;format=flowed; Charset=\"utf-8\"", true, true),
            ("text/plain; charset=ISO-8859-1", true, false),
            ("text/plain; charset=utf-16le", false, false),
            ("application/json; charset=ibm037", false, false),
        ] {
            let headers = headers(header::CONTENT_TYPE, value);
            let is_read = |text: &str| check_charset(&headers, text.as_bytes()).is_ok();
            assert_eq!((is_read("a"), is_read("ä")), (ascii, other), "{value}");
        }
    }
}
