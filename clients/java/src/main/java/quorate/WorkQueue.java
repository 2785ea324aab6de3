package quorate;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import quorate.protocol.Answer;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Read;
import quorate.protocol.Result;

/** Takes the jobs of one work queue. */
public final class WorkQueue {
    private static final int BATCH_JOBS_MAX = 256;

    private final Channel channel;
    private final String name;

    /** Carries out a job. It may block. */
    @FunctionalInterface
    public interface Handler {
        /** The job is done when this returns, and is retried when it throws. */
        void handle(Job job) throws Exception;
    }

    WorkQueue(Channel channel, String name) {
        this.channel = channel;
        this.name = name;
    }

    /**
     * Leases up to {@code max} jobs, and waits up to {@code wait} for the first. The caller settles or extends them.
     */
    public CompletableFuture<List<Job>> take(int max, Duration wait) {
        checkCount("max", max);
        long until = System.nanoTime() + wait.toNanos();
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
        return Result.opening(channel.threads, channel.threads.blocking(worker::start), Registration::close);
    }

    boolean isReady() {
        return Failures.await(
                        channel.read(new Read(Read.Kind.QUERY, waiting(0, 0), channel.timeout, "linearizable", null)))
                .asBoolean();
    }

    CompletableFuture<Boolean> awaitJobs(int max, long waitMs) {
        return channel.poll(limitMs -> waiting(max, Math.min(waitMs, limitMs))).thenApply(JsonNode::asBoolean);
    }

    List<Job> lease(int max) {
        Answer answer =
                Failures.await(channel.write(Json.variant("take_jobs", "queue", name, "max", max), channel.timeout));
        if (answer.reply("jobs").path("count").asInt() == 0) {
            return List.of();
        }
        var query = Json.variant("jobs", "queue", name, "lease", answer.index().text());
        return Json.list(Failures.await(channel.query(query)), fields -> new Job(channel, name, fields));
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
