package driver;

import static driver.Row.of;
import static driver.Row.report;
import static driver.Row.seconds;
import static driver.Row.start;
import static driver.Row.text;

import java.lang.management.ManagementFactory;
import java.util.ArrayList;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/** The ways in which a row is timed. */
final class Timing {
    interface Operation {
        Object run(int number) throws Exception;
    }

    interface Opener {
        AutoCloseable open(int number) throws Exception;
    }

    interface Writer {
        CompletableFuture<?> write(int key, String value) throws Exception;
    }

    interface Listener {
        AutoCloseable listen(Consumer<String> receive) throws Exception;
    }

    private static final double WARM_UP_S_MAX = 12;
    private static final double COMPILING_SHARE_MAX = 0.1;

    private static int next = (int) (System.currentTimeMillis() % 1_000_000) * 1000;

    private static double now() {
        return System.nanoTime() / 1e9;
    }

    /**
     * Keeps {@code window} operations in flight, first to warm up and then timed. An operation may give a future. The
     * warm-up is repeated while the JIT compiler is busy, because that can take more CPU time than the client.
     */
    static void repeat(Operation operation) throws Exception {
        double warm = seconds("warm"), limit = now() + WARM_UP_S_MAX, before;
        do {
            before = compilingSeconds();
            keepInFlight(operation, warm);
        } while (warm > 0 && compilingSeconds() - before > COMPILING_SHARE_MAX * warm && now() < limit);
        start();
        double began = now();
        Times times = keepInFlight(operation, seconds("seconds"));
        report((long) times.count() * of("each"), now() - began, times, "");
    }

    private static double compilingSeconds() {
        return ManagementFactory.getCompilationMXBean().getTotalCompilationTime() / 1e3;
    }

    private static Times keepInFlight(Operation operation, double seconds) throws Exception {
        int window = of("window");
        var times = new Times();
        var free = new Semaphore(window);
        var failure = new CompletableFuture<Void>();
        double until = now() + seconds;
        while (now() < until && !failure.isDone()) {
            free.acquire();
            double sent = now();
            Object outcome = operation.run(next++);
            if (outcome instanceof CompletableFuture<?> future && window > 1) {
                future.whenComplete((result, error) -> {
                    if (error != null) failure.completeExceptionally(error);
                    times.add(now() - sent);
                    free.release();
                });
            } else {
                if (outcome instanceof CompletableFuture<?> future) future.join();
                times.add(now() - sent);
                free.release();
            }
        }
        free.acquire(window);
        failure.getNow(null);
        return times;
    }

    static void once(Callable<Integer> action) throws Exception {
        start();
        double began = now();
        report(action.call(), now() - began, null, "");
    }

    /** Reports how fast the counter grows: from its first step, or else after the warm-up. */
    static void sample(AtomicInteger counter, boolean awaitsFirst) throws Exception {
        if (!awaitsFirst) Thread.sleep((long) (1000 * seconds("warm")));
        start();
        while (awaitsFirst && counter.get() == 0) LockSupport.parkNanos(500_000);
        double began = now();
        int before = awaitsFirst ? 0 : counter.get();
        while (now() - began < seconds("seconds") * (awaitsFirst ? 2 : 1) && counter.get() < of("count")) Thread.sleep(5);
        report(counter.get() - before, now() - began, null, "");
    }

    /** Both libraries open a subscription in about one blocking call, so 64 threads open them. */
    static void subscriptions(Opener opener) throws Exception {
        if (of("count") == 1) {
            repeat(number -> { opener.open(number % of("topics")).close(); return null; });
            return;
        }
        var pool = Executors.newFixedThreadPool(64);
        var opened = new ArrayList<Future<AutoCloseable>>();
        once(() -> {
            for (int number = 0; number < of("count"); number++) {
                int key = number;
                opened.add(pool.submit(() -> opener.open(key)));
            }
            for (var one : opened) one.get();
            return opened.size();
        });
        for (var one : opened) pool.submit(() -> { one.get().close(); return null; });
        pool.shutdown();
        pool.awaitTermination(30, TimeUnit.SECONDS);
    }

    /** Writes at a fixed rate. Both latencies count from the planned time of a write, which its value carries. */
    static void paced(Writer writer, Listener listener) throws Exception {
        Times delivered = new Times(), acknowledged = new Times();
        long[] from = {Long.MAX_VALUE};
        var listeners = new ArrayList<AutoCloseable>();
        for (int number = 0; number < of("subscribers"); number++) {
            listeners.add(listener.listen(value -> {
                long at = value.startsWith("{\"ns\":") ? Long.parseLong(value, 6, value.indexOf(','), 10) : Long.MIN_VALUE;
                if (at >= from[0]) delivered.add((System.nanoTime() - at) / 1e9);
            }));
        }
        long step = 1_000_000_000L / of("rate"), began = System.nanoTime();
        int skipped = (int) (of("rate") * seconds("warm")), timed = (int) (of("rate") * seconds("seconds"));
        from[0] = began + skipped * step;
        for (int sent = 0; sent < skipped + timed; sent++) {
            long at = began + sent * step;
            while (System.nanoTime() < at) LockSupport.parkNanos(1_000_000);
            if (sent == skipped) start();
            writer.write((int) (sent * 7919L % of("topics")), "{\"ns\":" + at + "," + text(sent, of("letters") - 24).substring(1))
                    .thenRun(() -> { if (at >= from[0]) acknowledged.add((System.nanoTime() - at) / 1e9); });
        }
        int expected = timed * listeners.size();
        for (double end = now() + 5; (delivered.count() < expected || acknowledged.count() < timed) && now() < end; ) Thread.sleep(5);
        String note = "ack %.1f/%.1f ms".formatted(acknowledged.millis(0.5), acknowledged.millis(0.99))
                + (delivered.count() < expected ? ", " + (expected - delivered.count()) + " not delivered" : "");
        report(delivered.count(), (System.nanoTime() - from[0]) / 1e9, delivered, note);
        for (var one : listeners) one.close();
    }
}
