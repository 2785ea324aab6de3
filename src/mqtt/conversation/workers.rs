//! Shared subscriptions whose group is the name of a work queue.

use tokio::time::Instant;

use super::filter_limits::limits_of;
use super::{Conversation, Purpose};
use crate::codec::{FilterOptions, Qos};
use crate::commands::Action;
use crate::names;
use crate::outgoing::subscriptions::stored;
use crate::reasons::Refusal;
use quorate_domain::command::{Command, Subscribe};
use quorate_domain::machine::Machine;
use quorate_domain::selector::Selector;
use quorate_domain::session::messaging::SubscriptionOptions;
use quorate_gateway::queues::queue_for;
use quorate_protocol::ErrorCode;

impl Conversation {
    /// The command that records the membership, which a persistent session keeps.
    pub(super) fn join_queue(
        &self,
        view: &Machine,
        name: &str,
        filter: &str,
        options: FilterOptions,
    ) -> Result<Action, Refusal> {
        let context = self.incoming.context();
        let queue = queue_for(context, view, self.incoming.session(), name)
            .map_err(|it| Refusal::new(it.code, it.text))?;
        let invalid = |text| Err(Refusal { code: ErrorCode::InvalidSelector, text });
        if options.qos == Qos::AtMostOnce {
            return invalid(format!("{name} is a work queue, so subscribe with QoS 1"));
        }
        let selector = names::without_share(filter)
            .and_then(names::selector_of)
            .and_then(|it| Selector::parse(&it).ok());
        if !selector.is_some_and(|it| queue.definition().is_covered_by(&it)) {
            return invalid(format!(
                "the filter must match all paths of the queue, {}; use $share/{name}/#",
                queue.options().selector
            ));
        }
        let of_front = stored(options, false).of_front | SubscriptionOptions::WORKER;
        let options = SubscriptionOptions { is_queued: false, is_shared: false, of_front };
        Ok(Action::of(Command::Subscribe(Subscribe {
            name: filter.to_owned(),
            wanted: Some((SubscriptionOptions::WORKER_SELECTOR.to_owned(), options)),
            keeps_ended: false,
            unprefixed_max: None,
            limits: Some(limits_of(context)),
        })))
    }

    /// Reports the client's acknowledgements to its queues, and may ask for further jobs. Returns whether it sends a command.
    pub(crate) fn exchange_jobs(&mut self, takes_jobs: bool, now: Instant) -> bool {
        let takes = self.outgoing.job_commands(takes_jobs, now);
        let sends = !takes.is_empty();
        for take in takes {
            let purpose = Purpose::Jobs(take.queue.clone());
            self.commands.push(Action::of(Command::TakeJobs(take)), purpose);
        }
        sends
    }
}
