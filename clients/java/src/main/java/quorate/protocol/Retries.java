package quorate.protocol;

import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;

/**
 * Repeats the commands for which a renewed session lacks a permission, because a control client may grant its role a
 * moment later. A node slows a session after many refusals, so each round tries one command, and the others follow its
 * success. The loop owns the state.
 */
public final class Retries {
    public static final long PAUSE_MAX_MS = 2_000;
    public static final long PATIENCE_MS = 30_000;

    private static final long FIRST_PAUSE_MS = 100;

    private final Threads threads;
    private final Map<Object, Runnable> waiting = new LinkedHashMap<>();
    private final Set<Object> probes = new HashSet<>();
    private @Nullable Future<?> timer;
    private long deadline;

    Retries(Threads threads) {
        this.threads = threads;
    }

    /** Forgets the commands of a session that has ended. */
    void clear() {
        if (timer != null) {
            timer.cancel(false);
            timer = null;
        }
        waiting.clear();
        probes.clear();
    }

    /** Returns whether {@code repeat} will run later. Otherwise the refusal is final. */
    boolean defer(Object key, Throwable refusal, Runnable repeat) {
        probes.remove(key);
        if (Failures.code(refusal) != Failures.PERMISSION_DENIED) {
            return false;
        }
        if (timer == null) {
            deadline = Threads.now() + PATIENCE_MS;
            schedule(FIRST_PAUSE_MS);
        } else if (Threads.now() >= deadline) {
            return false;
        }
        waiting.put(key, repeat);
        return true;
    }

    void accepted(Object key) {
        if (probes.remove(key)) {
            repeatAll();
        }
    }

    /** Returns whether the command was waiting. */
    boolean cancel(Object key) {
        return waiting.remove(key) != null;
    }

    private void schedule(long pauseMs) {
        timer = threads.after(Math.min(pauseMs, deadline - Threads.now()), () -> {
            if (Threads.now() >= deadline) {
                repeatAll();
                return;
            }
            schedule(Math.min(2 * pauseMs, PAUSE_MAX_MS));
            waiting.entrySet().stream().findFirst().map(Map.Entry::copyOf).ifPresent(oldest -> {
                waiting.remove(oldest.getKey());
                probes.add(oldest.getKey());
                oldest.getValue().run();
            });
        });
    }

    private void repeatAll() {
        var repeats = List.copyOf(waiting.values());
        waiting.clear();
        repeats.forEach(Runnable::run);
    }
}
