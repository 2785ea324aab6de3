package quorate;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Answer;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Result;
import quorate.protocol.Threads;

/**
 * Has one command in flight, which carries the due extensions and the results, and fills the free places. The
 * protocol's loop owns the state, so no code of the program can delay an extension.
 */
final class QueueWorker implements Registration {
    private static final long FAILURE_PAUSE_MS = 500;
    /** A worker outlasts a change of roles, and the end of a session that is renewed. */
    private static final Set<Integer> PASSING = Set.of(
            Failures.STALE_ROLES,
            Failures.TOO_MANY,
            Failures.NO_SUCH_SESSION,
            Failures.WRONG_SECRET,
            Failures.EXPIRED,
            Failures.CREDENTIALS_EXPIRED);

    private static final class Lease {
        final Job job;
        final long lengthMs;
        /** When the command that began or last extended the lease was sent. */
        long renewedAt;
        /** A stale receipt is expected, or has been logged. */
        boolean isQuiet;

        Lease(Job job, long renewedAt) {
            this.job = job;
            this.renewedAt = renewedAt;
            lengthMs = job.lease().toMillis();
        }

        long dueAt() {
            return renewedAt + lengthMs / 3;
        }
    }

    private record Report(Lease lease, Object content, boolean isExtension) {}

    final CompletableFuture<Boolean> ended = new CompletableFuture<>();

    private final Channel channel;
    private final WorkQueue queue;
    private final int concurrency;
    private final WorkQueue.Handler handler;
    private final Set<Lease> running = new LinkedHashSet<>();
    private final Queue<Report> results = new ArrayDeque<>();
    private final JobThreads jobThreads;
    /** The outcomes that the handlers' threads have passed on since the last step. */
    private final Queue<Report> outcomes = new ConcurrentLinkedQueue<>();
    /** The number of jobs that are leased, but not read yet. */
    private int arriving;

    private boolean isReady;
    private boolean isPolling;
    private boolean isSending;
    private boolean isAwake;
    private volatile boolean isStopping;
    private @Nullable Throwable failure;
    private @Nullable Future<?> timer;
    private @Nullable Future<?> limit;

    QueueWorker(Channel channel, WorkQueue queue, int concurrency, WorkQueue.Handler handler) {
        this.channel = channel;
        this.queue = queue;
        this.concurrency = concurrency;
        this.handler = handler;
        jobThreads = new JobThreads(channel.threads, () -> channel.threads.onLoop(this::wake));
    }

    void start() {
        channel.threads.onLoop(this::wake);
    }

    @Override
    public CompletableFuture<?> closed() {
        return Result.of(channel.threads, ended.copy());
    }

    @Override
    public void close() {
        isStopping = true;
        channel.threads.onLoop(this::wake);
    }

    /** The step follows the tasks that are already queued, so that their results share a command. */
    private void wake() {
        if (!isAwake) {
            isAwake = true;
            channel.threads.onLoop(this::step);
        }
    }

    private void step() {
        isAwake = false;
        if (ended.isDone()) {
            return;
        }
        while (!outcomes.isEmpty()) {
            finish(outcomes.remove());
        }
        if (isStopping && running.isEmpty()) {
            if (!isSending && results.isEmpty() && arriving == 0) {
                end();
                return;
            }
            limit = limit != null ? limit : channel.threads.after(QueueWorkers.FINISH_MS, this::giveUp);
        }
        if (!isSending) {
            proceed(isStopping ? 0 : concurrency - running.size() - arriving);
        }
    }

    private void proceed(int free) {
        cancel(timer);
        long now = Threads.now();
        long nextAt = Long.MAX_VALUE;
        var reports = new ArrayList<Report>();
        for (Lease lease : running) {
            nextAt = Math.min(nextAt, lease.dueAt());
            if (lease.dueAt() <= now) {
                reports.add(new Report(lease, lease.job.report("extend", null, lease.lengthMs), true));
            }
        }
        for (Report result : results) {
            nextAt = Math.min(nextAt, result.lease().dueAt());
        }
        // A command that went ahead of the batch would split the jobs into two groups, which take turns from then on.
        if (!isStopping && nextAt > now && (arriving > 0 || jobThreads.hasWaiting())) {
            timer = nextAt == Long.MAX_VALUE ? null : channel.threads.after(nextAt - now, this::wake);
            return;
        }
        while (!results.isEmpty() && reports.size() < WorkQueue.BATCH_JOBS_MAX) {
            reports.add(results.remove());
        }
        if (!reports.isEmpty() || (free > 0 && isReady)) {
            isReady = false;
            isSending = true;
            send(reports, free);
            return;
        }
        if (free > 0 && !isPolling) {
            isPolling = true;
            poll(free);
        }
        timer = running.isEmpty() ? null : channel.threads.after(nextAt - now, this::wake);
    }

    private void send(List<Report> reports, int max) {
        long sentAt = Threads.now();
        var contents = reports.stream().map(Report::content).toList();
        onAnswer(queue.exchange(contents, max), () -> repeat(reports), answer -> {
            if (answer != null) {
                accept(answer, reports, sentAt);
            }
            reports.forEach(report -> report.lease().renewedAt = sentAt);
            isSending = false;
        });
    }

    /** A repeat takes no jobs, because the worker may have been stopped meanwhile. */
    private void repeat(List<Report> reports) {
        reports.forEach(report -> report.lease().isQuiet |= !report.isExtension());
        isSending = !reports.isEmpty();
        if (isSending) {
            send(reports, 0);
        }
    }

    private void accept(Answer answer, List<Report> reports, long sentAt) {
        JsonNode reply = answer.reply("jobs");
        if (reply.path("stale").asInt() > 0) {
            logLost(reply.path("stale").asInt(), reports);
        }
        int count = reply.path("count").asInt();
        if (count > 0) {
            arriving += count;
            receive(answer, count, sentAt);
        }
    }

    /** A receipt that is stale before its lease could expire belongs to a job that was finished or deleted. */
    private void logLost(int stale, List<Report> reports) {
        var late = new ArrayList<String>();
        for (Report report : reports) {
            Lease lease = report.lease();
            if (!lease.isQuiet && lease.renewedAt + lease.lengthMs <= Threads.now()) {
                lease.isQuiet = true;
                late.add(lease.job.id());
            }
        }
        if (!late.isEmpty()) {
            Threads.LOG.log(
                    Level.WARNING,
                    "lost the lease of " + Math.min(stale, late.size()) + " of these jobs, which may run twice: "
                            + String.join(", ", late));
        }
    }

    private void poll(int max) {
        onAnswer(queue.awaitJobs(max, Long.MAX_VALUE), () -> isPolling = false, hasJobs -> {
            isReady = Boolean.TRUE.equals(hasJobs);
            isPolling = false;
        });
    }

    private void receive(Answer taken, int count, long sentAt) {
        onAnswer(queue.leasedBy(taken), () -> receive(taken, count, sentAt), jobs -> {
            arriving -= count;
            if (jobs != null) {
                begin(jobs, sentAt);
            }
        });
    }

    private void begin(List<Job> jobs, long sentAt) {
        var runs = new ArrayList<Runnable>();
        for (Job job : jobs) {
            var lease = new Lease(job, sentAt);
            if (isStopping) {
                results.add(new Report(lease, job.report("release", null, null), false));
            } else {
                running.add(lease);
                runs.add(() -> outcomes.add(new Report(lease, handle(job), false)));
            }
        }
        jobThreads.addAll(runs);
    }

    private Object handle(Job job) {
        try {
            queue.workers.call(handler, job);
            return job.report("done", null, null);
        } catch (Throwable error) {
            Threads.LOG.log(Level.WARNING, "attempt " + job.attempt() + " of the job " + job.id() + " failed", error);
            return job.report("retry", error.toString(), null);
        }
    }

    private void finish(Report outcome) {
        Lease lease = outcome.lease();
        running.remove(lease);
        if (!lease.job.isSettled) {
            Object own = lease.job.ownReport.get();
            lease.isQuiet |= own != null;
            results.add(own != null ? new Report(lease, own, false) : outcome);
        }
    }

    /** Receives the answer to a call, or null after a failure that has stopped the worker. */
    private interface Receiver<T> {
        void accept(@Nullable T answer);
    }

    /** Runs {@code again} after a failure that passes. */
    private <T> void onAnswer(CompletableFuture<T> call, Runnable again, Receiver<T> receiver) {
        call.whenComplete((answer, error) -> {
            if (error != null && passes(error)) {
                channel.pause(FAILURE_PAUSE_MS).whenComplete((paused, over) -> resume(again));
                return;
            }
            resume(() -> {
                if (error != null) {
                    failure = failure != null ? failure : Failures.cause(error);
                    isStopping = true;
                }
                receiver.accept(answer);
            });
        });
    }

    private void resume(Runnable task) {
        channel.threads.onLoop(() -> {
            if (!ended.isDone()) {
                task.run();
                wake();
            }
        });
    }

    private boolean passes(Throwable error) {
        return !channel.session.isClosing()
                && Failures.cause(error) instanceof QuorateException known
                && (channel.isPassing(known) || known.isOutcomeUnknown() || PASSING.contains(known.code()));
    }

    private void giveUp() {
        Threads.LOG.log(Level.WARNING, "the worker of a queue has stopped without an answer, so jobs may run again");
        end();
    }

    private void end() {
        cancel(timer);
        cancel(limit);
        if (failure == null || (channel.session.isClosing() && !channel.session.ended.isCompletedExceptionally())) {
            ended.complete(true);
        } else {
            Threads.LOG.log(Level.WARNING, "the worker of a queue has ended", failure);
            ended.completeExceptionally(failure);
        }
    }

    private static void cancel(@Nullable Future<?> scheduled) {
        if (scheduled != null) {
            scheduled.cancel(false);
        }
    }
}
