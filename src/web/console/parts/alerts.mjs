// The alerts of docs/deploy/prometheus/alerts.yaml, by the same thresholds. Each is open as soon as its condition holds.

import { bytes, count, span } from './dom.mjs';
import { isLate } from './jobs.mjs';
import { ms, slowest } from './samples.mjs';

const CERTIFICATE_SECONDS_MIN = 14 * 86400;
const BACKUP_LAG_SECONDS_MAX = 300;
/** Fewer sessions that are behind are slow clients, which have their own alert. */
const SESSIONS_BEHIND_MIN = 10;
const BEHIND_SECONDS_MAX = 30;
const LOGIN_SECONDS_MAX = 2;
const CLOCK_OFFSET_MS_MAX = 2000;
const DISK_SECONDS_MIN = 4 * 3600;
/** A shorter trend of the free disk space means little. */
const TREND_MS_MIN = 15 * 60000;
/** One slow flush among fewer is not a percentile. */
const FLUSHES_MIN = 100;
/** An alert names this many queues, so that one cause does not fill the overview. */
const QUEUES_MAX = 3;

/** @param {Answer.Status} status @param {Samples} samples @param {Answer.Queue[]} queues @returns {Alert[]} The critical ones first. */
export function alerts(status, samples, queues = []) {
  const { quorum: { live, needed, voters }, nodes, state_bytes: size = 0, state_limit_bytes: limit } = status;
  /** @type {Alert[]} */
  const open = [];
  /** @type {(severity: Alert['severity'], name: string, text: string | false) => void} */
  const raise = (severity, name, text) => void (text && open.push({ severity, name: `Quorate${name}`, text }));

  raise('critical', 'NoQuorum', live < needed && 'The cluster has no quorum, so writes wait.');
  raise('critical', 'NoSpareVoter', live === needed && voters > needed && 'The cluster loses its quorum if one more voter fails.');
  raise('warning', 'StateNearLimit', !!limit && size > 0.8 * limit && `The state uses ${count(100 * size / limit)} % of its limit.`);
  const backupMs = status.backup?.age_ms ?? 0;
  raise('warning', 'BackupBehind', (backupMs > 600_000 || !!status.backup?.stopped)
    && `The last confirmed upload to the backup store was ${span(backupMs)} ago.`);
  const [late, dead] = [queues.filter(isLate), queues.filter((queue) => queue.dead > 0)];
  raise('warning', 'QueueBehind', late.length > 0 && `Jobs are late by up to ${span(Math.max(...late.map((queue) => queue.oldest_ms)))} in ${named(late)}.`);
  raise('warning', 'QueueDeadJobs', dead.length > 0 && `There are dead jobs in ${named(dead)}.`);
  const newest = Math.max(...nodes.map((node) => node.committed_index ?? 0));
  for (const { name, state, last_index: last = newest, clock_offset_ms: offset } of nodes) {
    // The last figures of a member that is away may no longer hold.
    if (!state) continue;
    raise('critical', 'StateDiverged', state === 'quarantined' && `The state of ${name} differs from the majority's state.`);
    raise('warning', 'FollowerBehind', newest - last > 1000 && `${name} is ${count(newest - last)} entries behind the leader.`);
    const offMs = Math.abs(offset ?? 0);
    raise('warning', 'ClockDiffers', offMs >= CLOCK_OFFSET_MS_MAX && `The clock of ${name} differs from the common time by ${span(offMs)}.`);
    const { now, recent: [before] = [], points, restarts = [] } = samples.nodes.get(name) ?? {};
    if (!now || !before || !points) continue;
    const rose = (/** @type {string} */ metric) => now[metric] - (before[metric] ?? 0);
    const flush = rose('le 20') >= FLUSHES_MIN && slowest(now, before);
    raise('warning', 'DiskSlow', !!flush && flush > 50 && `One flush in a hundred takes up to ${ms(flush)} on ${name}.`);
    const left = secondsLeft(points.quorate_disk_free_bytes);
    raise('critical', 'DiskFillsUp', left < DISK_SECONDS_MIN && `At the current rate, the disk of ${name} is full in ${span(1000 * left)}.`);
    raise('warning', 'FilesQuarantined', now.quorate_quarantine_bytes > 0 && `${name} has quarantined ${bytes(now.quorate_quarantine_bytes)} of files.`);
    for (const [alert, what, seconds] of /** @type {const} */ ([
      ['CertificateExpires', 'certificate', now.quorate_certificate_remaining_seconds],
      ['WebCertificateExpires', 'web certificate', now.quorate_web_certificate_remaining_seconds],
    ])) {
      raise('warning', alert, seconds < CERTIFICATE_SECONDS_MIN && `The ${what} of ${name} ${seconds > 0 ? `expires in ${span(1000 * seconds)}` : 'has expired'}.`);
    }
    raise('warning', 'IssuerKeysUnreadable', now.quorate_issuers_failing > 0 && `${name} cannot read the keys of a token issuer.`);
    raise('warning', 'BackupBehind', now.quorate_backup_lag_seconds > BACKUP_LAG_SECONDS_MAX && `The backup is ${span(1000 * now.quorate_backup_lag_seconds)} behind.`);
    raise('warning', 'RestartsOften', restarts.length > 2 && `${name} has restarted ${restarts.length} times within an hour.`);
    raise('warning', 'Overloaded', rose('overloaded') > 0 && `${name} has refused requests because it is overloaded.`);
    raise('warning', 'SessionsBehind', now.quorate_sessions_behind >= SESSIONS_BEHIND_MIN && now.quorate_sessions_behind_oldest_seconds > BEHIND_SECONDS_MAX &&
      `${count(now.quorate_sessions_behind)} sessions of ${name} are catching up, the oldest for ${span(1000 * now.quorate_sessions_behind_oldest_seconds)}.`);
    raise('warning', 'LoginsWaiting', now.quorate_logins_waiting_oldest_seconds > LOGIN_SECONDS_MAX &&
      `Clients wait ${span(1000 * now.quorate_logins_waiting_oldest_seconds)} for their logins on ${name}.`);
    raise('warning', 'SessionsLag', rose('quorate_sessions_lagged_total') > 0 && `Clients of ${name} read more slowly than their topics change.`);
  }
  return open.sort((one, other) => one.severity.localeCompare(other.severity));
}

/** @param {Answer.Queue[]} queues */
function named(queues) {
  const names = queues.slice(0, QUEUES_MAX).map((queue) => queue.name).join(', ');
  return `the ${queues.length > 1 ? 'queues' : 'queue'} ${names}${queues.length > QUEUES_MAX ? ` and ${queues.length - QUEUES_MAX} more` : ''}`;
}

/** When a falling figure reaches zero, by linear regression. @param {Point[]} points */
function secondsLeft(points) {
  const [end, last] = points.at(-1) ?? [0, 0];
  if (!(end - points[0]?.[0] >= TREND_MS_MIN)) return Infinity;
  const mean = (/** @type {(point: Point) => number} */ of) => points.reduce((sum, point) => sum + of(point), 0) / points.length;
  const middle = mean(([time]) => time);
  const slope = mean(([time, value]) => (time - middle) * (value - last)) / mean(([time]) => (time - middle) ** 2);
  return slope < 0 ? last / -slope / 1000 : Infinity;
}
