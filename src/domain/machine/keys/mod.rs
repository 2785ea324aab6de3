//! Applies a write with an idempotency key once, whichever sessions send it.
//!
//! Ages are in log time, so an outage expires no key.

mod table;
#[cfg(test)]
mod tests;

pub(super) use self::table::KeyTable;
pub use self::table::KeyedAnswer;

use self::table::KEY_BYTES;
use super::Machine;
use crate::command::RequestKey;
use crate::context::Context;
use crate::id::Index;
use crate::limits::{ClientClass, FairShare, Limit};
use crate::outcome::{Outcome, Rejection};

const AGE_MIN_MS: u64 = 10 * 60_000;
const AGE_MAX_MS: u64 = 24 * 3_600_000;
/// Keys may take one part in so many of the state limit.
const STATE_DIVISOR: u64 = 16;
/// A full state still has room for these keys, so that a user who fills it does not stop the writes of others.
const CAPACITY_MIN: u64 = 4_096;
/// The keys that one command, or the beginning of one entry, removes at most.
const REMOVALS_MAX: usize = 64;

impl Machine {
    /// The first answer to a request with this key, which may have been another request.
    #[must_use]
    pub fn keyed_answer(&self, key: RequestKey) -> Option<&KeyedAnswer> {
        let now_ms = self.clock.log_time_ms;
        self.keys.get(key.name).filter(|it| now_ms.saturating_sub(it.log_time_ms) < AGE_MAX_MS)
    }

    /// Calls `execute` unless the request has succeeded before. Returns the index and the outcome of its first success.
    #[inline(never)]
    pub(super) fn execute_once(
        &mut self,
        key: RequestKey,
        context: &Context,
        execute: impl FnOnce(&mut Self) -> Outcome,
    ) -> Result<(Index, Outcome), Rejection> {
        if !context.rules.accepts_request_keys {
            return Err(Rejection::Undecodable);
        }
        if let Some(first) = self.keyed_answer(key) {
            return match first.key == key {
                true => Ok((first.index, first.outcome.clone())),
                false => Err(Rejection::KeyReused),
            };
        }
        self.keys.remove(key.name);
        self.make_room_for_key(key.owner, context)?;
        let outcome = execute(self);
        if !outcome.is_rejected() {
            self.keys.insert(KeyedAnswer {
                key,
                index: context.index,
                outcome: outcome.clone(),
                sender: (context.origin.session, context.origin.request),
                log_time_ms: context.log_time_ms,
            });
        }
        Ok((context.index, outcome))
    }

    pub(super) fn expire_keys(&mut self) {
        for _ in 0..REMOVALS_MAX {
            if !self.keys.remove_oldest(AGE_MAX_MS, self.clock.log_time_ms) {
                return;
            }
        }
    }

    /// Old keys give way before the reserve is used, so only young keys can cause a refusal.
    fn make_room_for_key(&mut self, owner: u64, context: &Context) -> Result<(), Rejection> {
        let others_bytes = self.state_bytes() - self.keys.bytes();
        let bytes_max = context.state_limit.map_or(0, |limit| {
            (limit.bytes / STATE_DIVISOR).min(limit.bytes.saturating_sub(others_bytes))
        });
        let open = (bytes_max / KEY_BYTES).max(CAPACITY_MIN) / 2;
        for _ in 0..REMOVALS_MAX {
            let demand = self.keys.demand_of(owner);
            if demand.total <= open {
                break;
            }
            if !self.keys.remove_oldest(AGE_MIN_MS, context.log_time_ms) {
                let class = self.class_of(context.origin.session).unwrap_or(ClientClass::EndUser);
                return match FairShare::doubled(open).admits(class, demand) {
                    true => Ok(()),
                    false => Err(Limit::IdempotencyKeys.at(open).into()),
                };
            }
        }
        Ok(())
    }
}
