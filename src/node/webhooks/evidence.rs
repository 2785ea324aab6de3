//! Decides whether a job or the receiver is at fault when a request fails.
//!
//! A status cannot say that: a gateway answers 502 both for a crashed function and for a missing one. The evidence is whether the
//! receiver accepts other jobs. Each node counts only its own requests, so that a node with a wrong secret or a broken route uses
//! no attempts.

use std::time::Duration;

use tokio::time::Instant;

use quorate_domain::id::Position;
use quorate_runtime::entropy::HashMap;

/// The worker pauses when nothing but failures has followed each other for this long. Until then it continues at
/// full speed, so that it gets past a run of bad jobs.
const DOUBT_TIME: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// The longest wait of a job that has used no attempt, and so its longest delay after an outage.
const RELEASE_MAX: Duration = Duration::from_secs(30);
/// With these, ten attempts span more than two days.
const BACKOFF_FIRST: Duration = Duration::from_secs(5);
const BACKOFF_FACTOR: u32 = 4;
const BACKOFF_MAX: Duration = Duration::from_hours(24);
/// The jobs whose last failure is remembered. A forgotten job fails once more without using an attempt.
const REMEMBERED_MAX: usize = 16_384;

/// A request that has failed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failure {
    pub(super) job: Position,
    pub(super) attempt: u32,
    /// What [`Evidence::accepted`] returned when the request began. `None` if the receiver counted as down, because the
    /// request may have failed before the recovery.
    pub(super) accepted_before: Option<u64>,
    /// No request for the job has failed before.
    pub(super) is_first: bool,
    /// The jobs of the queue that all nodes have finished.
    pub(super) done: u64,
    /// False if the receiver cannot have seen the job.
    pub(super) was_sent: bool,
    pub(super) retry_after: Option<Duration>,
    /// The queue has no other job with which to test the receiver.
    pub(super) is_alone: bool,
}

/// What a failure costs its job, and when the job is sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) uses_attempt: bool,
    pub(super) delay: Duration,
}

/// The failures since the receiver last accepted a job.
#[derive(Debug, Clone, Copy)]
struct Streak {
    began: Instant,
    /// Zero for the first [`DOUBT_TIME`].
    pause: Duration,
    paused_until: Instant,
    /// The jobs that all nodes had finished at the last failure.
    done: u64,
    /// When that number last grew.
    quiet_since: Instant,
    /// The attempts that were used without evidence.
    unproven: u32,
    /// The queue's only job and its attempt, and when this node first saw that attempt fail.
    lone: Option<((Position, u32), Instant)>,
}

/// What one node knows about the receiver of one webhook.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    accepted: u64,
    streak: Option<Streak>,
    /// The count of accepted jobs at each job's last failure.
    failed: HashMap<Position, u64>,
}

impl Evidence {
    /// The number of jobs that the receiver has accepted from this node.
    pub(super) fn accepted(&self) -> u64 {
        self.accepted
    }

    /// Whether the last answer was a failure that nothing explains.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.streak.is_some()
    }

    /// Whether jobs keep failing that have failed before.
    pub(super) fn is_down(&self) -> bool {
        self.streak.is_some_and(|it| it.pause > PAUSE_MIN)
    }

    /// The time before which no request begins.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.streak.map(|it| it.paused_until)
    }

    pub(super) fn accept(&mut self, job: Position) {
        self.accepted += 1;
        self.failed.remove(&job);
        self.end_pause();
    }

    pub(super) fn end_pause(&mut self) {
        self.streak = None;
    }

    pub(super) fn judge(&mut self, failure: Failure, now: Instant) -> Verdict {
        let Failure { job, attempt, accepted_before, was_sent, retry_after, done, .. } = failure;
        if self.failed.len() >= REMEMBERED_MAX {
            self.failed.clear();
        }
        let at_last_failure = self.failed.insert(job, self.accepted);
        // A receiver that limits its rate accepts some jobs and postpones the others, which are not at fault.
        let has_accepted_since = |count: Option<u64>| count.is_some_and(|it| self.accepted > it);
        if let Some(asked) = retry_after.filter(|_| has_accepted_since(accepted_before)) {
            return Verdict { uses_attempt: false, delay: asked.max(DOUBT_TIME) };
        }
        // In a quiet queue, no other request runs beside this one. A job that fails before and after another one is accepted is bad.
        let may_be_bad = was_sent && retry_after.is_none();
        if may_be_bad && has_accepted_since(accepted_before.map(|it| at_last_failure.unwrap_or(it)))
        {
            return Verdict { uses_attempt: true, delay: jittered(backoff(attempt)) };
        }
        let asked = retry_after.unwrap_or_default();
        let first = Streak {
            began: now,
            pause: Duration::ZERO,
            paused_until: now,
            done,
            quiet_since: now,
            unproven: 0,
            lone: None,
        };
        let streak = self.streak.get_or_insert(first);
        let length = now - streak.began;
        let others_deliver = std::mem::replace(&mut streak.done, done) < done;
        let delay = match others_deliver {
            true => {
                streak.quiet_since = now;
                asked
            }
            false => ((now - streak.quiet_since) / 2).clamp(DOUBT_TIME, RELEASE_MAX).max(asked),
        };
        let must_pause = length >= DOUBT_TIME || !may_be_bad;
        // A single failure of a receiver that has worked so far must not hold back new jobs.
        let is_doubted = self.accepted == 0 || length >= DOUBT_TIME;
        if failure.is_alone && delay < PAUSE_MAX && is_doubted {
            // The fault may be this node's secret or route, so another node gets the job next.
            streak.pause = PAUSE_MAX;
        } else if must_pause && now >= streak.paused_until {
            // A good job may be among those that were never tried.
            let may_search = failure.is_first && may_be_bad && !others_deliver;
            let most = if may_search { PAUSE_MIN } else { PAUSE_MAX };
            streak.pause = (2 * streak.pause).clamp(PAUSE_MIN, most);
        }
        // The receiver may mean only this job, so other jobs are tried long before the time that it asks for.
        streak.paused_until = streak.paused_until.max(now + streak.pause.max(asked.min(PAUSE_MAX)));
        // No evidence can come for the only job, so it uses its attempts at the pace of a bad job. The count continues with the
        // next job of an ordered path, so that an outage does not kill one after the other.
        let seen = streak.lone.filter(|(seen, _)| *seen == (job, attempt));
        streak.lone =
            (failure.is_alone && may_be_bad).then_some(seen.unwrap_or(((job, attempt), now)));
        let wait = backoff(attempt.saturating_sub(1).max(streak.unproven));
        let uses_attempt = streak.lone.is_some_and(|(_, since)| now - since >= wait);
        streak.unproven += u32::from(uses_attempt);
        Verdict { uses_attempt, delay }
    }
}

fn backoff(attempt: u32) -> Duration {
    let factor = BACKOFF_FACTOR.saturating_pow(attempt.saturating_sub(1));
    BACKOFF_FIRST.saturating_mul(factor).min(BACKOFF_MAX)
}

/// Up to a quarter longer, so that jobs which failed together do not return together.
fn jittered(delay: Duration) -> Duration {
    let part = quorate_runtime::entropy::number().unwrap_or(0) % 256;
    delay + delay * part as u32 / 1_024
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    fn failure(job: u64, attempt: u32, evidence: &Evidence) -> Failure {
        Failure {
            job: Position::end_of_entry(job),
            attempt,
            accepted_before: Some(evidence.accepted()),
            was_sent: true,
            retry_after: None,
            is_alone: false,
            is_first: false,
            done: 0,
        }
    }

    /// Fails the jobs of one ordered path for this long, at the nodes in turn. Returns the times at which jobs died.
    fn deaths(attempts: u32, outage: Duration, change: fn(&mut Failure)) -> Vec<Duration> {
        let mut nodes: [Evidence; 3] = Default::default();
        let (began, mut passed) = (quorate_runtime::clock::Clock::system().now(), Duration::ZERO);
        let (mut attempt, mut deaths) = (1, Vec::new());
        for node in (0..3).cycle() {
            let mut failure = failure(deaths.len() as u64, attempt, &nodes[node]);
            change(&mut failure);
            let verdict = nodes[node].judge(failure, began + passed);
            assert!(verdict.delay <= RELEASE_MAX);
            attempt += u32::from(verdict.uses_attempt);
            if attempt > attempts {
                attempt = 1;
                deaths.push(passed);
            }
            passed += verdict.delay;
            if passed > outage {
                break;
            }
        }
        deaths
    }

    #[test]
    fn an_outage_of_a_week_uses_no_attempt() {
        let kinds: [fn(&mut Failure); 3] = [
            |_| {},
            |it| (it.is_alone, it.was_sent) = (true, false),
            |it| (it.is_alone, it.retry_after) = (true, Some(Duration::from_secs(9))),
        ];
        for kind in kinds {
            assert!(deaths(1, 168 * HOUR, kind).is_empty());
        }
    }

    #[test]
    fn the_only_job_dies_after_days_and_its_successors_do_not_follow_at_once() {
        let default = deaths(10, 72 * HOUR, |it| it.is_alone = true);
        assert!(matches!(default[..], [death] if death > 48 * HOUR), "{default:?}");
        let few = deaths(3, HOUR, |it| it.is_alone = true);
        assert!(few[0] < Duration::from_secs(120) && few.len() < 8, "{few:?}");
    }

    #[test]
    fn a_failure_beside_an_accepted_job_uses_an_attempt_and_pauses_nothing() {
        let (mut evidence, now) =
            (Evidence::default(), quorate_runtime::clock::Clock::system().now());
        let mut total = Duration::ZERO;
        for attempt in 1..10 {
            let failure = failure(1, attempt, &evidence);
            evidence.accept(Position::end_of_entry(2));
            let verdict = evidence.judge(failure, now);
            assert!(verdict.uses_attempt && evidence.paused_until().is_none());
            total += verdict.delay;
        }
        assert!((48 * HOUR..72 * HOUR).contains(&total), "{total:?}");
    }

    #[test]
    fn a_receiver_that_limits_its_rate_costs_no_attempt_and_gets_its_pause() {
        let (mut evidence, now) =
            (Evidence::default(), quorate_runtime::clock::Clock::system().now());
        let postponed =
            |evidence: &Evidence| Failure { retry_after: Some(HOUR), ..failure(1, 1, evidence) };
        let beside_another = postponed(&evidence);
        evidence.accept(Position::end_of_entry(2));
        let verdict = Verdict { uses_attempt: false, delay: HOUR };
        assert_eq!((evidence.judge(beside_another, now), evidence.paused_until()), (verdict, None));
        evidence.accept(Position::end_of_entry(3));
        assert_eq!(evidence.judge(postponed(&evidence), now), verdict);
        assert_eq!(evidence.paused_until(), Some(now + PAUSE_MAX));
    }

    #[test]
    fn a_node_that_alone_cannot_deliver_leaves_the_jobs_to_the_others() {
        let (mut evidence, now) =
            (Evidence::default(), quorate_runtime::clock::Clock::system().now());
        for done in 0..100 {
            let now = now + HOUR * done as u32;
            let verdict = evidence
                .judge(Failure { is_alone: true, done, ..failure(done, 1, &evidence) }, now);
            assert!(!verdict.uses_attempt && (done == 0 || verdict.delay.is_zero()));
            assert!(evidence.paused_until() > Some(now + verdict.delay));
        }
    }

    #[test]
    fn a_node_that_alone_cannot_deliver_does_not_delay_a_batch_for_long() {
        let (mut evidence, now) =
            (Evidence::default(), quorate_runtime::clock::Clock::system().now());
        for job in 0..1_600 {
            let done = job / 16;
            let failure = Failure { is_first: true, done, ..failure(job, 1, &evidence) };
            assert!(evidence.judge(failure, now + PAUSE_MAX * done as u32).delay <= DOUBT_TIME);
        }
    }

    #[test]
    fn one_failure_in_a_quiet_queue_does_not_hold_back_new_jobs() {
        let (mut evidence, now) =
            (Evidence::default(), quorate_runtime::clock::Clock::system().now());
        evidence.accept(Position::end_of_entry(1));
        evidence.judge(Failure { is_alone: true, ..failure(2, 1, &evidence) }, now);
        assert!(evidence.paused_until() <= Some(now));
    }

    #[test]
    fn jobs_that_were_never_tried_follow_each_other_quickly() {
        let (mut evidence, now) =
            (Evidence::default(), quorate_runtime::clock::Clock::system().now());
        for job in 0..100 {
            let now = now + PAUSE_MIN * job as u32;
            evidence.judge(Failure { is_first: true, ..failure(job, 1, &evidence) }, now);
            assert!(!evidence.is_down() && evidence.paused_until() <= Some(now + PAUSE_MIN));
        }
    }

    #[test]
    fn a_job_that_fails_before_and_after_an_accepted_one_uses_an_attempt() {
        let (mut evidence, now) =
            (Evidence::default(), quorate_runtime::clock::Clock::system().now());
        assert!(!evidence.judge(failure(1, 1, &evidence), now).uses_attempt);
        assert!(!evidence.is_down());
        assert!(!evidence.judge(failure(1, 1, &evidence), now + DOUBT_TIME).uses_attempt);
        assert!(!evidence.judge(failure(1, 1, &evidence), now + 2 * DOUBT_TIME).uses_attempt);
        assert!(evidence.is_down());
        evidence.accept(Position::end_of_entry(2));
        assert!(evidence.judge(failure(1, 1, &evidence), now + HOUR).uses_attempt);
        assert!(!evidence.is_down());
    }
}
