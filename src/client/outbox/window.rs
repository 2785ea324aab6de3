//! Window of unanswered commands: the client's own limit or the node's, whichever is lower.

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::weight;
use quorate_model::limits::COMMAND_BYTES_MAX;

/// The window. Its size follows the node's limit: commands over it would only be throttled.
#[derive(Debug)]
pub(crate) struct Window {
    places: Semaphore,
    /// The client's own limit.
    wanted: u32,
    /// The most places that one command takes.
    pub(crate) weight_max: u32,
    size: Mutex<Size>,
}

#[derive(Debug)]
struct Size {
    places: usize,
    /// Places removed from the window while commands still hold them: they are not returned.
    pending_resume: usize,
}

impl Window {
    /// A window of `wanted` places, or the first node's limit if that is lower.
    pub(crate) fn new(wanted: u32, in_flight_max: u32) -> Self {
        let places = wanted.clamp(1, in_flight_max.max(1));
        Self {
            places: Semaphore::new(places as usize),
            wanted,
            weight_max: places.min(weight(COMMAND_BYTES_MAX)),
            size: Mutex::new(Size { places: places as usize, pending_resume: 0 }),
        }
    }

    /// Adopts the limit of a new node. The largest command always fits, or it would wait for ever.
    pub(crate) fn resize(&self, in_flight_max: u32) {
        let places = self.wanted.min(in_flight_max).max(self.weight_max) as usize;
        let mut size = self.size.lock();
        let fewer = size.places.saturating_sub(places);
        let more = places.saturating_sub(size.places);
        size.places = places;
        size.pending_resume += fewer - self.places.forget_permits(fewer);
        self.add(&mut size, more);
    }

    /// Returns places to the window.
    pub(crate) fn give_back(&self, places: usize) {
        self.add(&mut self.size.lock(), places);
    }

    fn add(&self, size: &mut Size, places: usize) {
        let kept = size.pending_resume.min(places);
        size.pending_resume -= kept;
        self.places.add_permits(places - kept);
    }

    /// The semaphore of places. A caller that takes places must `forget` the permit; `give_back` returns
    /// them.
    pub(crate) fn places(&self) -> &Semaphore {
        &self.places
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_the_nodes_limit_and_gives_no_place_out_twice() {
        let window = Window::new(100, 1_024);
        let take = |count| window.places().try_acquire_many(count).map(|places| places.forget());
        take(70).unwrap();
        window.resize(50);
        assert!(take(1).is_err());
        window.give_back(20);
        assert!(take(1).is_err(), "fifty are still out");
        window.give_back(10);
        take(10).unwrap();
        window.resize(1_024);
        take(50).unwrap();
        assert!(take(1).is_err());
        window.give_back(100);
        // A single large command is sent even to a node with a lower limit.
        window.resize(1);
        take(window.weight_max).unwrap();
        assert!(take(1).is_err());
    }
}
