//! A semaphore whose queue is shared among principals instead of among their requests.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use quorate_runtime::entropy::HashMap;

/// A principal may hold all permits, but its further requests wait outside the common queue. So a newcomer gets the next free permit.
#[derive(Debug)]
pub(crate) struct FairSemaphore {
    common: Semaphore,
    size: usize,
    gates: Mutex<HashMap<Arc<str>, Gate>>,
}

/// The semaphore of one principal, and the number of its requests.
type Gate = (Arc<Semaphore>, usize);

/// The fields are dropped in this order, so that a waiting newcomer precedes the holder's next request.
#[derive(Debug)]
pub(crate) struct FairPermit<'a> {
    _common: SemaphorePermit<'a>,
    _own: OwnedSemaphorePermit,
    _request: Request<'a>,
}

#[derive(Debug)]
struct Request<'a> {
    semaphore: &'a FairSemaphore,
    principal: Arc<str>,
}

impl FairSemaphore {
    pub(crate) fn new(size: usize) -> Self {
        Self { common: Semaphore::new(size), size, gates: Mutex::default() }
    }

    /// Waits for a permit. The result is always present, because no semaphore is ever closed.
    pub(crate) async fn acquire(&self, principal: &Arc<str>) -> Option<FairPermit<'_>> {
        let gate = {
            let mut gates = self.gates.lock();
            let new = || (Arc::new(Semaphore::new(self.size)), 0);
            let (gate, requests) = gates.entry(Arc::clone(principal)).or_insert_with(new);
            *requests += 1;
            Arc::clone(gate)
        };
        let request = Request { semaphore: self, principal: Arc::clone(principal) };
        let own = gate.acquire_owned().await.ok()?;
        Some(FairPermit {
            _common: self.common.acquire().await.ok()?,
            _own: own,
            _request: request,
        })
    }

    /// Waits in the common queue, for work that only operators and other nodes can ask for.
    pub(crate) async fn acquire_for_operator(&self) -> Option<SemaphorePermit<'_>> {
        self.common.acquire().await.ok()
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        let mut gates = self.semaphore.gates.lock();
        match gates.get_mut(&self.principal) {
            Some((_, requests)) if *requests > 1 => *requests -= 1,
            _ => drop(gates.remove(&self.principal)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_newcomer_passes_the_queue_of_a_greedy_principal() {
        let (semaphore, [greedy, bob]) = (FairSemaphore::new(2), ["greedy", "bob"].map(Arc::from));
        let mut held =
            Vec::from([(); 2].map(|()| semaphore.acquire(&greedy).now_or_never().unwrap()));
        let mut waiting: Vec<_> = (0..1_000).map(|_| semaphore.acquire(&greedy).boxed()).collect();
        waiting.push(semaphore.acquire(&bob).boxed());
        let mut first_served = || waiting.iter_mut().position(|it| it.now_or_never().is_some());
        assert_eq!(first_served(), None);
        held.pop();
        assert_eq!(first_served(), Some(1_000));
        drop((held, waiting));
        assert!(semaphore.gates.lock().is_empty());
    }
}
