//! The heartbeats of a session, and what keeps it from becoming idle.

use super::{Response, Session, SessionEvent};
use crate::context::heartbeats::survives_idle_failover;
use quorate_domain::id::Index;
use quorate_protocol::read::Query;
use quorate_runtime::clock::milliseconds;

impl Session {
    /// To be called with each event, before it is handled.
    pub(super) fn note_activity(&self, event: &SessionEvent) {
        match event {
            SessionEvent::Heartbeat | SessionEvent::NodeChanged | SessionEvent::ReadDone(_) => {}
            // A client that gets no heartbeats asks for a sign of life, however idle it is.
            SessionEvent::Read { read: Ok(read), .. } if matches!(read.query, Query::Ping) => {}
            _ => self.events.heartbeats.note_activity(),
        }
    }

    pub(super) fn beat(&mut self, out: &mut Vec<Response>) {
        let idle_interval = self.events.heartbeats.count(|| self.needs_quick_failover());
        let is_idle = idle_interval.is_some();
        let was_idle = std::mem::replace(&mut self.events.is_announced_idle, is_idle);
        if is_idle || was_idle {
            // The event sources of an idle session have no timers.
            self.events.subscriber.outbox().wake();
            if let Some(local) = &self.local {
                local.subscriber.outbox().wake();
            }
        }
        // That a client on which others wait receives it shows that it is there.
        if self.events.have_begun || is_idle != was_idle || self.is_awaited() {
            let applied = Index::new(self.context.replication.journal().applied_now(), u16::MAX);
            out.push(match idle_interval {
                Some(interval) => {
                    let next_ms = u32::try_from(milliseconds(interval)).unwrap_or(u32::MAX);
                    Response::IdleHeartbeat { applied, next_ms }
                }
                None => Response::Heartbeat { applied },
            });
        }
    }

    /// Whether the client or others would lose something if the client noticed a dead node later.
    fn needs_quick_failover(&self) -> bool {
        if self.suspended.is_some() || self.awaits_answers() {
            return true;
        }
        let view = self.context.replication.shared_view();
        let record = view.session(self.session);
        record.is_none_or(|record| !survives_idle_failover(record.reconnect_timeout_ms()))
            || view.sessions().is_depended_on(self.session)
    }
}
