//! Work in steps, which runs on a thread or as a task on a simulated host.

use std::borrow::Cow;
use std::time::Duration;

use super::{SpawnError, StopSignal, Supervisor};
use crate::allocator;
use crate::simulated_host::Host;

impl Supervisor {
    /// Does work in steps until one returns [`Next::Done`]: on a named thread, or as a task if it
    /// runs on a simulated host. Each step receives whether it may wait. A panic stops the node.
    ///
    /// # Errors
    /// As [`spawn_thread`](Self::spawn_thread).
    pub fn spawn_steps<F>(
        &self,
        name: impl Into<Cow<'static, str>>,
        mut step: F,
    ) -> Result<(), SpawnError>
    where
        F: FnMut(&StopSignal, Waiting) -> Next + Send + 'static,
    {
        let Some(host) = Host::current() else {
            return self.spawn_thread(name, move |stop| {
                loop {
                    match step(&stop, Waiting::Allowed) {
                        Next::Again | Next::Idle(_) => {}
                        Next::Pause(pause) => std::thread::sleep(pause),
                        Next::Done => return,
                    }
                    allocator::release_if_due();
                }
            });
        };
        let stop = self.stop_signal();
        self.spawn(name, async move {
            loop {
                let pause = match step(&stop, Waiting::Forbidden) {
                    Next::Again => host.step_time(),
                    Next::Idle(pause) | Next::Pause(pause) => pause,
                    Next::Done => return,
                };
                tokio::time::sleep(pause).await;
            }
        });
        Ok(())
    }
}

/// Whether a step of work may block until there is more work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waiting {
    /// It has a separate thread.
    Allowed,
    /// It shares its thread with a simulated world and must return at once.
    Forbidden,
}

/// When the next step of work follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// At once.
    Again,
    /// At once; a step that was not allowed to wait is not needed before this time is over.
    Idle(Duration),
    /// After this time, in any case.
    Pause(Duration),
    /// Never: the work is done.
    Done,
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_spawned_on_a_simulated_host_is_there_and_blocks_no_thread() {
        let host = Host::new("h", [10, 0, 0, 1].into());
        let supervisor = Supervisor::new("test");
        let thread = std::thread::current().id();
        let body = async move {
            let inner = supervisor.blocking("work", || std::thread::current().id()).await.unwrap();
            assert_eq!(inner, thread);
            let (sender, receiver) = oneshot::channel();
            let mut sender = Some((sender, 3));
            let step = move |_: &StopSignal, waiting| {
                assert_eq!(waiting, Waiting::Forbidden);
                let Some((sender, steps)) = sender.take_if(|(_, steps)| *steps == 0) else {
                    sender.iter_mut().for_each(|(_, steps)| *steps -= 1);
                    return Next::Idle(Duration::from_secs(1));
                };
                assert_eq!(steps, 0);
                sender.send(Host::current().map(|host| host.name().to_owned())).unwrap();
                Next::Done
            };
            supervisor.spawn_steps("child", step).unwrap();
            receiver.await.unwrap()
        };
        assert_eq!(host.attach(body).await.as_deref(), Some("h"));
    }

    #[tokio::test]
    async fn steps_on_a_thread_may_wait_and_continue_until_done() {
        let supervisor = Supervisor::new("test");
        let (sender, receiver) = oneshot::channel();
        let mut sender = Some(sender);
        let mut steps = 0;
        let step = move |_: &StopSignal, waiting| {
            assert_eq!(waiting, Waiting::Allowed);
            steps += 1;
            match steps {
                1 => Next::Again,
                2 => Next::Idle(Duration::from_secs(3_600)),
                3 => Next::Pause(Duration::from_millis(1)),
                _ => {
                    sender.take().unwrap().send(steps).unwrap();
                    Next::Done
                }
            }
        };
        supervisor.spawn_steps("steps", step).unwrap();
        assert_eq!(receiver.await.unwrap(), 4);
        assert!(supervisor.stop(Duration::from_secs(10)).await.is_empty());
    }
}
