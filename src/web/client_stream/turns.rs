//! Makes the requests of an end user share its [turns](Turns) with all its other connections.
//!
//! The unit is a whole HTTP/1 connection, because parsing and system calls are much of what a small request costs. A connection
//! of HTTP/2 or of a reverse proxy can serve several users at once, so there the unit is one request.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use parking_lot::Mutex;

use quorate_domain::limits::ClientClass;
use quorate_gateway::context::Turns;
use quorate_runtime::memory::BufferAccount;

/// The turns of work that finds out its user while it runs.
#[derive(Debug, Default)]
pub(crate) struct UserTurns(Mutex<User>);

#[derive(Debug, Default)]
struct User {
    /// `None` for an unknown client and for one that never waits.
    account: Option<BufferAccount>,
    /// The work is still being polled in the turn of the previous user.
    is_new: bool,
}

impl UserTurns {
    /// Polls `work` in the turns of the user that it has [entered](Self::enter) last.
    pub(crate) async fn run<F: Future + Unpin>(
        &self,
        turns_of: impl Fn(&BufferAccount) -> Turns,
        mut work: F,
    ) -> F::Output {
        loop {
            let turns = {
                let mut user = self.0.lock();
                user.is_new = false;
                user.account.as_ref().map(&turns_of).unwrap_or_default()
            };
            let until_new_user = poll_fn(|context| match Pin::new(&mut work).poll(context) {
                Poll::Pending if self.0.lock().is_new => Poll::Ready(None),
                polled => polled.map(Some),
            });
            if let Some(output) = turns.run(until_new_user).await {
                return output;
            }
        }
    }

    /// Continues in the turns of the account's holder. Only the work of [`Self::run`] may call this.
    pub(crate) async fn enter(&self, account: &BufferAccount) {
        let account = Some(account).filter(|it| it.holder().class == ClientClass::EndUser);
        {
            let mut user = self.0.lock();
            let holder = user.account.as_ref().map(BufferAccount::holder);
            if holder == account.map(BufferAccount::holder) {
                return;
            }
            *user = User { account: account.cloned(), is_new: true };
        }
        // This needs no waker, because `run` polls the work again.
        poll_fn(|_| if self.0.lock().is_new { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;
    use quorate_runtime::clock::Clock;
    use quorate_runtime::memory::Buffers;

    #[test]
    fn requests_continue_only_in_the_turns_of_their_end_user() {
        let (turns, memory) = (UserTurns::default(), Buffers::new(Clock::system(), || 0));
        let steps = Mutex::new(Vec::new());
        let requests = pin!(async {
            for (name, class) in [
                ("ann", ClientClass::EndUser),
                ("ann", ClientClass::EndUser),
                ("backend", ClientClass::Backend),
                ("ann", ClientClass::EndUser),
                ("bob", ClientClass::EndUser),
            ] {
                turns.enter(&memory.account(name.into(), class, || ())).await;
                steps.lock().push(name.to_owned());
            }
        });
        let turns_of = |account: &BufferAccount| {
            steps.lock().push(format!("turn of {}", account.holder().principal));
            Turns::default()
        };
        assert_eq!(turns.run(turns_of, requests).now_or_never(), Some(()));
        assert_eq!(
            steps.lock().join(", "),
            "turn of ann, ann, ann, backend, turn of ann, ann, turn of bob, bob"
        );
    }
}
