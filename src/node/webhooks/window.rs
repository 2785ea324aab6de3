//! How many requests of one webhook run at a time. The number grows with the backlog, until the receiver gets slower.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

const WINDOW_MIN: usize = 16;
const IN_FLIGHT_MAX: usize = 1_024;
/// The requests at a time while the receiver counts as down.
pub(super) const PROBES_MAX: usize = 4;
/// A rise of the latency that is no sign of load.
const NOISE: Duration = Duration::from_millis(10);

/// A request that takes this long, and much longer than the others, hangs.
pub(super) const HANG_MIN: Duration = Duration::from_secs(1);
/// The same before the first answer, when the receiver may merely be slow.
const FIRST_HANG: Duration = Duration::from_secs(5);

/// When a request began, and its number.
pub(super) type Ticket = (Instant, u64);

#[derive(Debug)]
pub(super) struct Window {
    /// The receipts of the running requests.
    running: BTreeMap<Ticket, String>,
    begun: u64,
    size: usize,
    /// The most requests for which the node has sockets.
    sockets: usize,
    /// The smoothed time of accepted requests, and its value without load.
    latency: Option<(Duration, Duration)>,
    /// Requests that began earlier hang, or have been overtaken. They take no place in the window, so jobs that hang do not delay the others.
    overtaken: Instant,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            running: BTreeMap::new(),
            begun: 0,
            size: WINDOW_MIN,
            sockets: WINDOW_MIN,
            latency: None,
            overtaken: now,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn receipts(&self) -> impl Iterator<Item = &String> {
        self.running.values()
    }

    /// Asks `lend` for the sockets beyond those of the smallest window, so that the running requests can double. It gets the
    /// numbers of the used and of the wanted ones.
    pub(super) fn borrow_sockets(&mut self, lend: impl FnOnce(usize, usize) -> usize) {
        let wanted = (2 * self.running.len()).clamp(WINDOW_MIN, IN_FLIGHT_MAX);
        self.sockets =
            WINDOW_MIN + lend(self.running.len().saturating_sub(WINDOW_MIN), wanted - WINDOW_MIN);
    }

    /// Frees the places of the requests that hang, even if nothing has overtaken them.
    pub(super) fn pass(&mut self, now: Instant) {
        let hang = self.latency.map_or(FIRST_HANG, |(latency, _)| HANG_MIN.max(4 * latency));
        self.overtaken = self.overtaken.max(now.checked_sub(hang).unwrap_or(self.overtaken));
    }

    /// The number of requests that may begin.
    pub(super) fn room(&self, is_down: bool) -> usize {
        let size = if is_down { PROBES_MAX } else { self.size };
        let places = size.saturating_sub(self.running.range((self.overtaken, 0)..).count());
        places.min(self.sockets.saturating_sub(self.running.len()))
    }

    pub(super) fn begin(&mut self, receipt: String, now: Instant) -> Ticket {
        self.begun += 1;
        self.running.insert((now, self.begun), receipt);
        (now, self.begun)
    }

    /// Ends a request that has failed, and returns its receipt.
    pub(super) fn fail(&mut self, ticket: Ticket) -> Option<String> {
        self.size = (self.size - usize::from(ticket.0 >= self.overtaken)).max(WINDOW_MIN);
        self.running.remove(&ticket)
    }

    /// Ends a request that was accepted after this time, and returns its receipt.
    pub(super) fn accept(
        &mut self,
        ticket: Ticket,
        took: Duration,
        has_backlog: bool,
    ) -> Option<String> {
        let (latency, unloaded) = self.latency.unwrap_or((took, took));
        let latency = (latency * 15 + took) / 16;
        // At the smallest size, a higher latency is not caused by this node.
        let unloaded = if self.size == WINDOW_MIN { latency } else { unloaded.min(latency) };
        self.latency = Some((latency, unloaded));
        let grows = has_backlog && latency <= unloaded * 3 / 2 + NOISE;
        // The latency shows an overload late, so the window grows only with every second request.
        let size = if grows { self.size + (ticket.1 % 2) as usize } else { self.size - 1 };
        self.size = size.clamp(WINDOW_MIN, IN_FLIGHT_MAX);
        self.overtaken = self.overtaken.max(ticket.0.checked_sub(latency).unwrap_or(ticket.0));
        self.running.remove(&ticket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Works off an endless backlog for four seconds. `latency` gets the number of a request and the number of running ones.
    /// Returns the accepted requests, and the most that ran at a time.
    fn run(latency: fn(u64, usize) -> u64) -> (usize, usize) {
        let began = quorate_runtime::clock::Clock::system().now();
        let (mut window, mut answers) = (Window::new(began), BTreeMap::new());
        let (mut now, mut accepted, mut most) = (began, 0, 0);
        while now - began < Duration::from_secs(4) {
            while window.room(false) > 0 {
                let ticket = window.begin(String::new(), now);
                let took = Duration::from_millis(latency(ticket.1, answers.len() + 1));
                answers.insert((now + took, ticket), took);
                window.borrow_sockets(|_, wanted| wanted);
            }
            most = most.max(answers.len());
            let ((ended, ticket), took) = answers.pop_first().unwrap();
            window.accept(ticket, took, true);
            (now, accepted) = (ended, accepted + 1);
        }
        (accepted, most)
    }

    #[test]
    fn it_grows_up_to_the_limit_while_the_receiver_keeps_its_speed() {
        assert_eq!(run(|_, _| 200).1, IN_FLIGHT_MAX);
    }

    #[test]
    fn it_begins_no_request_without_a_socket() {
        let now = quorate_runtime::clock::Clock::system().now();
        let mut window = Window { size: IN_FLIGHT_MAX, ..Window::new(now) };
        while window.room(false) > 0 {
            window.begin(String::new(), now);
            window.borrow_sockets(|_, wanted| wanted.min(50));
        }
        assert_eq!(window.receipts().count(), WINDOW_MIN + 50);
    }

    #[test]
    fn a_window_full_of_hanging_requests_opens_again() {
        let now = quorate_runtime::clock::Clock::system().now();
        let mut window = Window::new(now);
        while window.room(false) > 0 {
            window.begin(String::new(), now);
        }
        window.borrow_sockets(|_, wanted| wanted);
        window.pass(now + FIRST_HANG);
        assert_eq!(window.room(false), 0);
        window.pass(now + FIRST_HANG + HANG_MIN);
        assert_eq!(window.room(false), WINDOW_MIN);
    }

    #[test]
    fn it_stays_small_for_a_receiver_that_serves_one_request_at_a_time() {
        let (_, most) = run(|_, running| 2 * running as u64);
        assert!(most < IN_FLIGHT_MAX / 8, "{most}");
    }

    #[test]
    fn requests_that_hang_do_not_delay_the_others() {
        let (accepted, _) = run(|number, _| if number % 10 == 0 { 20_000 } else { 200 });
        assert!(accepted > run(|_, _| 200).0 / 2, "{accepted}");
    }
}
