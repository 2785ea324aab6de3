//! Logs a condition that repeats once, until it changes or ends.

use std::collections::BTreeMap;

/// Conditions that are remembered as logged; one more, and all of them are logged anew.
const LOGGED_MAX: usize = 64;

/// The conditions that one part of the node has logged, and how often each came again.
#[derive(Debug, Default)]
pub struct Repeated {
    logged: BTreeMap<String, u64>,
}

impl Repeated {
    /// Whether this condition is to be logged: it is new, or had ended in between.
    pub fn is_new(&mut self, what: impl ToString) -> bool {
        let what = what.to_string();
        if let Some(repeats) = self.logged.get_mut(&what) {
            *repeats += 1;
            return false;
        }
        if self.logged.len() >= LOGGED_MAX {
            self.logged.clear();
        }
        self.logged.insert(what, 0);
        true
    }

    /// All conditions have ended. Returns how many repeats were not logged; none if nothing was
    /// logged at all.
    pub fn over(&mut self) -> Option<u64> {
        let logged = std::mem::take(&mut self.logged);
        (!logged.is_empty()).then(|| logged.values().sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_repeats_is_logged_once_and_counted() {
        let mut repeated = Repeated::default();
        assert_eq!(repeated.over(), None);
        assert!(repeated.is_new("no space"));
        assert!(!repeated.is_new("no space"));
        assert!(repeated.is_new("no rights"));
        assert!(!repeated.is_new("no space") && !repeated.is_new("no rights"));
        assert_eq!(repeated.over(), Some(3));
        assert!(repeated.is_new("no space"));
        for number in 0..1_000 {
            assert!(repeated.is_new(number));
            assert!(repeated.logged.len() <= LOGGED_MAX);
        }
    }
}
