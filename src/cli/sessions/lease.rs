//! How long a command certainly holds its lock while no node answers it.
//!
//! The cluster keeps a session for its reconnect timeout after the connection is lost, and with it the lock. A node's answer
//! shows that the session was connected when the question was sent, so the lock is free that time later at the earliest.
//! The program gets SIGTERM before, and SIGKILL if it does not end.

use std::time::Duration;

use quorate_client::{Client, SessionLock};
use quorate_runtime::clock::{Clock, since_boot};

/// What a program has at most between SIGTERM and SIGKILL.
const GRACE_MAX: Duration = Duration::from_secs(10);
/// What it has if another session may have the lock already.
const GRACE_LATE: Duration = Duration::from_secs(1);
/// A node that is cut off from the others may answer for a moment.
const MARGIN_MAX: Duration = Duration::from_secs(2);
/// A session outlives its last contact by so long in any case: the cluster has to notice the loss.
const LEASE_MIN: Duration = Duration::from_secs(3);
/// Questions in the time of the lease.
const QUESTIONS: u32 = 12;
/// The longest time until a question shows that a change of the rules has taken the lock away.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const UNCONFIRMED: &str = "the lock may soon pass to another session, because no node is responding or this command was suspended";

/// Why the program has to end now.
#[derive(Debug)]
pub(super) struct Lapse {
    /// For people.
    pub(super) reason: &'static str,
    /// Then it is killed.
    pub(super) grace: Duration,
}

/// What a lease is divided into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Times {
    /// Without an answer for so long, the program gets SIGTERM.
    silence: Duration,
    grace: Duration,
}

impl Times {
    fn of(lease: Duration) -> Self {
        let (grace, margin) = (GRACE_MAX.min(lease / 3), MARGIN_MAX.min(lease / 10));
        Self { silence: lease - grace - margin, grace }
    }
}

/// Completes when the lock is lost, or will be soon. Tells `renewed` each time until when the program may run, as time since
/// the machine's start.
pub(super) async fn lapses(
    client: &Client,
    lock: &SessionLock,
    mut renewed: impl FnMut(Duration),
) -> Lapse {
    let (clock, lease) = (Clock::system(), client.reconnect_timeout().max(LEASE_MIN));
    let (Times { silence, grace }, pause) = (Times::of(lease), PAUSE_MAX.min(lease / QUESTIONS));
    let mut states = client.states();
    let mut answered = clock.now();
    let late = |reason| Lapse { reason, grace: GRACE_LATE };
    renewed(since_boot() + silence + grace);
    let mut next = answered;
    loop {
        let asking = async {
            tokio::time::sleep_until(next).await;
            (clock.now(), since_boot() + silence + grace, lock.is_held().await)
        };
        tokio::select! {
            (asked, end, is_held) = asking => {
                next = asked + pause;
                match is_held {
                    Ok(true) => {
                        answered = asked;
                        renewed(end);
                    }
                    Ok(false) => return late("this command has lost the lock"),
                    Err(_) => {}
                }
            }
            // The client lives as long as this.
            _ = states.wait_for(|state| state.ended().is_some()) => {
                return late("the session has ended, so the lock is lost");
            }
            () = tokio::time::sleep_until(answered + silence) => {
                return Lapse { reason: UNCONFIRMED, grace };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_has_ended_before_the_lease() {
        let seconds = Duration::from_secs;
        assert_eq!(Times::of(seconds(60)), Times { silence: seconds(48), grace: seconds(10) });
        for lease in [3, 5, 20, 3_600].map(seconds) {
            let Times { silence, grace } = Times::of(lease);
            assert!(
                silence + grace <= lease && grace * 3 <= lease && silence * 2 >= lease,
                "{lease:?}"
            );
        }
    }
}
