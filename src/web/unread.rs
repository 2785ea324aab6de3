//! Ends answers over HTTP/2 that nobody reads.
//!
//! A connection of HTTP/1.1 ends when its client reads nothing for a while. Pings and other requests keep a connection of
//! HTTP/2 open. So an answer ends alone there, if it holds permits or a session.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use quorate_runtime::clock::Clock;

/// What has to be read in time, in bytes: little, for the sake of slow connections.
const READ_BYTES: usize = 16 * 1024;

tokio::task_local! {
    /// That of the request which the task carries out, if it came over HTTP/2.
    static WAITING: Arc<Waiting>;
}

/// Since when a part of an answer waits for its client; none: the client waits for the next part.
#[derive(Debug, Default)]
struct Waiting(Mutex<Option<Instant>>);

impl Waiting {
    fn since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock()
    }

    /// Completes when a part has waited for so long.
    async fn exceeds(&self, limit: Duration) {
        loop {
            let now = Clock::system().now();
            let since = *self.since();
            let until = since.unwrap_or(now) + limit;
            if until <= now {
                return;
            }
            tokio::time::sleep_until(until).await;
        }
    }
}

/// Carries out a request over HTTP/2 and sends its answer. Gives up when a part of a [`body`] has waited for `limit`.
pub(super) async fn answer(request: impl Future<Output = ()>, limit: Duration) {
    let waiting = Arc::<Waiting>::default();
    tokio::select! {
        () = WAITING.scope(Arc::clone(&waiting), request) => {}
        () = waiting.exceeds(limit) => {}
    }
}

/// The body of an answer, which its client has to read in time.
pub(super) fn body(parts: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    let Ok(waiting) = WAITING.try_with(Arc::clone) else {
        return Body::from_stream(parts.map(Ok::<_, Infallible>));
    };
    let mut parts = Box::pin(parts.flat_map(|part| futures::stream::iter(pieces(part))));
    Body::from_stream(futures::stream::poll_fn(move |context| {
        // The connection asks for the next piece when it has taken the one before.
        let piece = parts.poll_next_unpin(context);
        *waiting.since() = piece.is_ready().then(|| Clock::system().now());
        piece.map(|piece| piece.map(Ok::<_, Infallible>))
    }))
}

/// The body of a request whose client may read nothing of the answer until it has sent everything: the time for a part of
/// the answer begins again with each part of this body.
pub(super) fn request_body(body: Body) -> Body {
    let Ok(waiting) = WAITING.try_with(Arc::clone) else { return body };
    Body::from_stream(body.into_data_stream().inspect(move |_| {
        if let Some(since) = &mut *waiting.since() {
            *since = Clock::system().now();
        }
    }))
}

/// Copies: the last piece, which may wait in the connection, would keep the memory of all.
fn pieces(mut part: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let piece = part.split_to(READ_BYTES.min(part.len()));
        (!piece.is_empty()).then(|| Bytes::copy_from_slice(&piece))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn an_answer_waits_as_long_as_its_request_is_being_sent() {
        let begun = Clock::system().now();
        let request = async {
            let lines = futures::stream::iter(0..10).then(|_| async {
                tokio::time::sleep(LIMIT / 2).await;
                Ok::<_, Infallible>("a line")
            });
            let mut lines = request_body(Body::from_stream(lines)).into_data_stream();
            let answers = futures::stream::repeat(Bytes::from_static(b"an answer"));
            let mut answers = body(answers).into_data_stream();
            // The client takes nothing more.
            assert!(answers.next().await.is_some());
            while lines.next().await.is_some() {}
            std::future::pending::<()>().await;
        };
        answer(request, LIMIT).await;
        let (sent, ended) = (10 * LIMIT / 2, Clock::system().since(begun));
        assert!((sent + LIMIT..sent + 2 * LIMIT).contains(&ended), "{ended:?}");
    }
}
