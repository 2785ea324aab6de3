//! Calls that wait for the answers of clients of this node.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, oneshot};

use quorate_domain::id::SessionId;
use quorate_domain::limits::{ClientClass, Demand, FairShare, HANDLER_REQUESTS_MAX};

/// The principal that asks a question.
#[derive(Clone, Copy)]
pub(crate) struct Asker<'a> {
    pub(crate) principal: &'a str,
    /// It is needed only when the mailbox is full.
    pub(crate) class: &'a dyn Fn() -> ClientClass,
}

impl Asker<'_> {
    /// A client that has not logged in yet.
    pub(crate) const ANONYMOUS: Self = Self { principal: "", class: &|| ClientClass::EndUser };
}

/// The session that has to answer, and the name under which it does.
type Mailbox = (SessionId, String);

/// Questions `Q` that wait for answers `A`, by mailbox.
#[derive(Debug)]
pub(crate) struct PendingCalls<Q, A> {
    mailboxes: Mutex<BTreeMap<Mailbox, VecDeque<Pending<Q, A>>>>,
    /// Notified when a question has come.
    arrived: Notify,
    seed: u64,
}

#[derive(Debug)]
struct Pending<Q, A> {
    id: u64,
    /// A hash of the asker's principal, which saves an allocation for each request.
    asker: u64,
    /// None: the client has it.
    question: Option<Q>,
    answer: oneshot::Sender<Result<A, Unanswered>>,
}

/// The client's connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Unanswered {
    /// The client may have received the question.
    pub(crate) was_taken: bool,
}

/// A question that waits. Its place is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct Asked<'a, Q, A> {
    pending: &'a PendingCalls<Q, A>,
    mailbox: Mailbox,
    id: u64,
    answer: oneshot::Receiver<Result<A, Unanswered>>,
}

impl<Q, A> Asked<'_, Q, A> {
    /// Waits for the answer. Takes as long as the client does.
    pub(crate) async fn answer(mut self) -> Result<A, Unanswered> {
        // The sender is only dropped with the whole table.
        (&mut self.answer).await.unwrap_or(Err(Unanswered { was_taken: true }))
    }
}

impl<Q, A> Drop for Asked<'_, Q, A> {
    fn drop(&mut self) {
        // One that was answered is no longer there.
        if !self.answer.is_terminated() {
            let _gone = self.pending.remove(&self.mailbox, |pending| pending.id == self.id);
        }
    }
}

impl<Q, A> Default for PendingCalls<Q, A> {
    fn default() -> Self {
        Self {
            mailboxes: Mutex::default(),
            arrived: Notify::new(),
            seed: RandomState::new().hash_one(()),
        }
    }
}

impl<Q, A> PendingCalls<Q, A> {
    /// Puts a question into a mailbox. None: too many wait there.
    pub(crate) fn ask(
        &self,
        session: SessionId,
        name: &str,
        id: u64,
        question: Q,
        Asker { principal, class }: Asker<'_>,
    ) -> Option<Asked<'_, Q, A>> {
        let asker = xxhash_rust::xxh3::xxh3_64_with_seed(principal.as_bytes(), self.seed);
        let (sender, answer) = oneshot::channel();
        let mailbox = (session, name.to_owned());
        {
            let mut mailboxes = self.lock();
            let waiting = mailboxes.entry(mailbox.clone()).or_default();
            if waiting.len() >= HANDLER_REQUESTS_MAX {
                let own = waiting.iter().filter(|it| it.asker == asker).count() as u64 + 1;
                let demand = Demand { total: waiting.len() as u64 + 1, own };
                FairShare::doubled(HANDLER_REQUESTS_MAX as u64)
                    .admits(class(), demand)
                    .then_some(())?;
            }
            waiting.push_back(Pending { id, asker, question: Some(question), answer: sender });
        }
        self.arrived.notify_waiters();
        Some(Asked { pending: self, mailbox, id, answer })
    }

    /// The oldest question that the client has not received yet.
    pub(crate) fn next(&self, session: SessionId, name: &str) -> Option<(u64, Q)> {
        let mut oldest = None;
        self.take_while(session, name, |id, question| {
            oldest = Some((id, question));
            false
        });
        oldest
    }

    /// Passes the questions that the client has not received to `take`, for as long as that asks for more.
    pub(crate) fn take_while(
        &self,
        session: SessionId,
        name: &str,
        mut take: impl FnMut(u64, Q) -> bool,
    ) {
        let mut mailboxes = self.lock();
        let Some(waiting) = mailboxes.get_mut(&(session, name.to_owned())) else { return };
        // Questions are taken in their order.
        let taken = waiting.partition_point(|pending| pending.question.is_none());
        for pending in waiting.range_mut(taken..) {
            if pending.question.take().is_some_and(|question| !take(pending.id, question)) {
                return;
            }
        }
    }

    /// Completes when a question comes after this call.
    pub(crate) fn arrived(&self) -> Notified<'_> {
        self.arrived.notified()
    }

    /// Passes an answer on; false if nobody waits for it any more.
    pub(crate) fn answer(&self, session: SessionId, name: &str, id: u64, answer: A) -> bool {
        // Nobody answers what it has not received.
        let is_answered = |pending: &Pending<Q, A>| pending.id == id && pending.question.is_none();
        let pending = self.remove(&(session, name.to_owned()), is_answered);
        pending.is_some_and(|pending| pending.answer.send(Ok(answer)).is_ok())
    }

    /// The client does not receive a question after all, though it was taken for it.
    pub(crate) fn withhold(&self, session: SessionId, name: &str, id: u64) {
        if let Some(pending) = self.remove(&(session, name.to_owned()), |pending| pending.id == id)
        {
            // Who has asked may have stopped waiting.
            let _ = pending.answer.send(Err(Unanswered { was_taken: false }));
        }
    }

    /// The client's connection has ended: nothing in this mailbox will be answered.
    pub(crate) fn end(&self, session: SessionId, name: &str) {
        let waiting = self.lock().remove(&(session, name.to_owned()));
        for Pending { question, answer, .. } in waiting.into_iter().flatten() {
            // Who has asked may have stopped waiting.
            let _ = answer.send(Err(Unanswered { was_taken: question.is_none() }));
        }
    }

    fn remove(
        &self,
        mailbox: &Mailbox,
        is_meant: impl Fn(&Pending<Q, A>) -> bool,
    ) -> Option<Pending<Q, A>> {
        let mut mailboxes = self.lock();
        let waiting = mailboxes.get_mut(mailbox)?;
        let at = waiting.iter().position(is_meant)?;
        let pending = waiting.remove(at);
        if waiting.is_empty() {
            mailboxes.remove(mailbox);
        }
        pending
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Mailbox, VecDeque<Pending<Q, A>>>> {
        self.mailboxes.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const SESSION: SessionId = SessionId(1);

    #[test]
    fn calls_of_one_client_are_bounded_and_their_places_are_freed() {
        let pending = PendingCalls::<u64, u64>::default();
        let ask = |name, id| pending.ask(SESSION, name, id, id, Asker::ANONYMOUS);
        let mut waiting: Vec<_> =
            (0..HANDLER_REQUESTS_MAX as u64).map(|id| ask("h", id).unwrap()).collect();
        assert!(ask("h", 999).is_none());
        // Others have room.
        assert!(ask("i", 1).is_some());
        waiting.pop();
        let late = ask("h", 999).unwrap();
        assert!(ask("h", 1_000).is_none());
        drop((waiting, late));
        assert!(pending.lock().is_empty());
    }

    #[test]
    fn a_client_receives_a_question_once_and_answers_its_own_only() {
        let pending = PendingCalls::<&str, &str>::default();
        let mut arrived = Box::pin(pending.arrived());
        let mut first =
            Box::pin(pending.ask(SESSION, "h", 1, "one", Asker::ANONYMOUS).unwrap().answer());
        let second = pending.ask(SESSION, "h", 2, "two", Asker::ANONYMOUS).unwrap().answer();
        assert!((&mut arrived).now_or_never().is_some());
        assert_eq!(pending.next(SessionId(2), "h"), None);
        assert_eq!(pending.next(SESSION, "h"), Some((1, "one")));
        assert_eq!(pending.next(SESSION, "h"), Some((2, "two")));
        assert_eq!(pending.next(SESSION, "h"), None);
        assert!(!pending.answer(SessionId(2), "h", 2, "no"));
        assert!(pending.answer(SESSION, "h", 2, "yes"));
        assert!(!pending.answer(SESSION, "h", 2, "again"));
        assert_eq!(second.now_or_never(), Some(Ok("yes")));
        assert_eq!((&mut first).now_or_never(), None);
    }

    #[test]
    fn the_end_of_a_connection_says_what_the_client_may_have_received() {
        let pending = PendingCalls::<&str, &str>::default();
        let taken = pending.ask(SESSION, "", 1, "one", Asker::ANONYMOUS).unwrap().answer();
        assert!(pending.next(SESSION, "").is_some());
        let left = pending.ask(SESSION, "", 2, "two", Asker::ANONYMOUS).unwrap().answer();
        let others = pending.ask(SessionId(2), "", 3, "three", Asker::ANONYMOUS).unwrap();
        let withheld = pending.ask(SESSION, "", 4, "four", Asker::ANONYMOUS).unwrap().answer();
        pending.withhold(SESSION, "", 4);
        assert_eq!(withheld.now_or_never(), Some(Err(Unanswered { was_taken: false })));
        pending.end(SESSION, "");
        assert_eq!(taken.now_or_never(), Some(Err(Unanswered { was_taken: true })));
        assert_eq!(left.now_or_never(), Some(Err(Unanswered { was_taken: false })));
        assert_eq!(pending.lock().len(), 1);
        drop(others);
    }

    #[test]
    fn handler_requests_are_shared() {
        let pending = PendingCalls::<(), ()>::default();
        let ids = std::cell::RefCell::new(0..);
        let served = crate::permits::tests::after_a_crowd(|holder| {
            let asker = Asker { principal: &holder.principal, class: &|| holder.class };
            pending.ask(SESSION, "", ids.borrow_mut().next()?, (), asker)
        });
        assert_eq!(served, (HANDLER_REQUESTS_MAX, [true; 3]));
    }
}
