//! Tries several candidates, each in parallel to slow ones before it.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// Delay before the next candidate is tried in parallel. When a node fails, all its clients connect to
/// the others at once; a shorter delay would double the work of those nodes while they are busiest.
const STAGGER: Duration = Duration::from_millis(300);

/// Tries the candidates in order. The next attempt starts when one has failed, or in parallel after
/// [`STAGGER`]. Returns the first success, or all failures in the order in which they occurred.
pub(super) async fn first_of<C, T, E, F>(
    candidates: impl IntoIterator<Item = C, IntoIter: ExactSizeIterator>,
    attempt: impl Fn(C) -> F,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut failures = Vec::new();
    let mut rest = candidates.into_iter();
    let mut trying = FuturesUnordered::new();
    trying.extend(rest.next().map(&attempt));
    loop {
        let has_more = rest.len() > 0;
        tokio::select! {
            Some(result) = trying.next() => match result {
                Ok(found) => return Ok(found),
                Err(failure) => {
                    failures.push(failure);
                    trying.extend(rest.next().map(&attempt));
                }
            },
            () = tokio::time::sleep(STAGGER), if has_more => {
                trying.extend(rest.next().map(&attempt));
            }
            else => return Err(failures),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_candidates_delay_no_others_and_every_failure_is_kept() {
        let clock = quorate_runtime::clock::Clock::system();
        let start = clock.now();
        let attempt = |after_ms: Option<u64>| async move {
            match after_ms {
                Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
                None => std::future::pending().await,
            }
            if after_ms == Some(20) { Err(20) } else { Ok(after_ms) }
        };
        let found = first_of([None, Some(20), None, Some(1)], attempt).await;
        assert_eq!(found, Ok(Some(1)));
        assert_eq!(
            clock.since(start),
            STAGGER + Duration::from_millis(20) + STAGGER + Duration::from_millis(1)
        );
        assert_eq!(first_of([Some(20), Some(20)], attempt).await, Err(vec![20, 20]));
    }
}
