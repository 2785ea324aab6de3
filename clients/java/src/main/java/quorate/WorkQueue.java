package quorate;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import quorate.protocol.Answer;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Read;
import quorate.protocol.Result;

/** Takes the jobs of one work queue. */
public final class WorkQueue {
    static final int BATCH_JOBS_MAX = 256;

    final QueueWorkers workers;

    private final Channel channel;
    private final String name;

    /** Carries out a job. It may block. */
    @FunctionalInterface
    public interface Handler {
        /** The job is done when this returns, and is retried when it throws. */
        void handle(Job job) throws Exception;
    }

    WorkQueue(Channel channel, QueueWorkers workers, String name) {
        this.workers = workers;
        this.channel = channel;
        this.name = name;
    }

    /**
     * Leases up to {@code max} jobs, and waits up to {@code wait} for the first. The caller settles or extends them.
     */
    public CompletableFuture<List<Job>> take(int max, Duration wait) {
        checkCount("max", max);
        // This conversion saturates, and the differences below are right even if the sum overflows.
        long until = System.nanoTime() + Math.max(0, TimeUnit.NANOSECONDS.convert(wait));
        var taken = new CompletableFuture<List<Job>>();
        taken.completeAsync(
                () -> {
                    List<Job> jobs = isReady() ? lease(max) : List.of();
                    // A cancelled call must not lease jobs that nobody receives.
                    while (jobs.isEmpty() && !taken.isDone() && System.nanoTime() - until < 0) {
                        long leftMs =
                                Duration.ofNanos(until - System.nanoTime()).toMillis();
                        if (Failures.await(awaitJobs(max, Math.max(1, leftMs))) && !taken.isDone()) {
                            jobs = lease(max);
                        }
                    }
                    return jobs;
                },
                channel.threads::onWorker);
        return Result.of(channel.threads, taken);
    }

    /**
     * Calls a handler for up to {@code concurrency} jobs at a time, and extends their leases meanwhile. After
     * {@code close()}, the registration's {@code closed()} completes when the running jobs are finished.
     */
    public CompletableFuture<Registration> work(int concurrency, Handler handler) {
        checkCount("concurrency", concurrency);
        var worker = new QueueWorker(channel, this, concurrency, Objects.requireNonNull(handler));
        CompletableFuture<Registration> started = channel.threads.blocking(() -> {
            // This read fails if the queue is missing or the session lacks its roles.
            isReady();
            workers.start(worker);
            return worker;
        });
        return Result.opening(channel.threads, started, Registration::close);
    }

    private boolean isReady() {
        return Failures.await(
                        channel.read(new Read(Read.Kind.QUERY, waiting(0, 0), channel.timeout, "linearizable", null)))
                .asBoolean();
    }

    CompletableFuture<Boolean> awaitJobs(int max, long waitMs) {
        return channel.poll(limitMs -> waiting(max, Math.min(waitMs, limitMs))).thenApply(JsonNode::asBoolean);
    }

    CompletableFuture<Answer> exchange(List<Object> reports, int max) {
        return channel.writeFirst(Json.variant("take_jobs", "queue", name, "settle", reports, "max", max));
    }

    /** The read counts as a poll, so that it neither waits behind the program's reads nor is refused with them. */
    CompletableFuture<List<Job>> leasedBy(Answer taken) {
        var query = Json.variant("jobs", "queue", name, "lease", taken.index().text());
        return channel.read(new Read(Read.Kind.POLL, query, channel.timeout))
                .thenApply(jobs -> Json.list(jobs, fields -> new Job(channel, name, fields)));
    }

    private List<Job> lease(int max) {
        Answer answer =
                Failures.await(channel.write(Json.variant("take_jobs", "queue", name, "max", max), channel.timeout));
        if (answer.reply("jobs").path("count").asInt() == 0) {
            return List.of();
        }
        return Failures.await(leasedBy(answer));
    }

    private Object waiting(int max, long waitMs) {
        return Json.variant("await_jobs", "queue", name, "max", max, "wait_ms", waitMs);
    }

    private static void checkCount(String name, int count) {
        if (count < 1 || count > BATCH_JOBS_MAX) {
            throw new IllegalArgumentException(name + " must be between 1 and " + BATCH_JOBS_MAX);
        }
    }
}
