package quorate;

import static java.util.concurrent.CompletableFuture.completedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.lang.System.Logger.Level;
import java.util.Locale;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import quorate.protocol.Channel;
import quorate.protocol.Json;
import quorate.protocol.Threads;

/** One caller's place at a lock, as its holder or in its queue. The loop owns its state. */
final class LockClaim {
    final String name;
    final CompletableFuture<Optional<Lock>> acquired = new CompletableFuture<>();
    final CompletableFuture<Boolean> lost = new CompletableFuture<>();
    final CompletableFuture<Boolean> released = new CompletableFuture<>();
    /** Whether the holder asks about the loss of the lock. Otherwise a loss is logged. */
    volatile boolean isObserved;

    private final Channel channel;
    private final Lock.Scope scope;
    private final boolean waits;
    private final Object command;
    private final Consumer<SessionState> observer = this::observe;
    private CompletableFuture<?> pending = completedFuture(true);
    private boolean hasBegun;
    private boolean isHeld;
    private boolean isGivenUp;
    /** The scope has ended since the attempt began, so its answer may be out of date. */
    private boolean isInterrupted;

    LockClaim(Channel channel, String name, Lock.Scope scope, boolean waits) {
        this.channel = channel;
        this.name = name;
        this.scope = scope;
        this.waits = waits;
        // An invalid name must fail in the caller's thread.
        command = new RawValue(Json.write(Json.variant(
                "acquire_lock", "name", name, "scope", scope.name().toLowerCase(Locale.ROOT), "wait", waits)));
    }

    boolean isGivenUp() {
        return isGivenUp;
    }

    Object query(long waitMs) {
        return Json.variant("lock", "name", name, "wait_ms", waitMs);
    }

    void begin() {
        if (!hasBegun && !isGivenUp) {
            hasBegun = true;
            channel.session.observers.add(observer);
            attempt();
        }
    }

    void giveUpUnless(boolean hasReachedProgram) {
        if (!hasReachedProgram) {
            giveUp();
        }
    }

    CompletableFuture<Boolean> giveUp() {
        channel.threads.onLoop(() -> end(hasBegun));
        return released;
    }

    private void attempt() {
        isInterrupted = false;
        then(channel.insist(command), answer -> decide(answer.reply("lock"), waits));
    }

    private void decide(JsonNode state, boolean isWaiting) {
        if (isInterrupted) {
            attempt();
        } else if (state.hasNonNull("sequence")) {
            isHeld = true;
            giveUpUnless(acquired.complete(Optional.of(new Lock(channel, this, Version.of(state.path("sequence"))))));
        } else if (!waits) {
            acquired.complete(Optional.empty());
            end(false);
        } else if (isWaiting) {
            then(
                    channel.poll(this::query),
                    next -> decide(
                            next, next.isMissingNode() || next.path("waits").asBoolean()));
        } else {
            attempt();
        }
    }

    private <T> void then(CompletableFuture<T> step, Consumer<T> next) {
        pending = step;
        step.whenCompleteAsync(
                (value, error) -> {
                    if (error != null) {
                        acquired.completeExceptionally(error);
                        end(true);
                    } else if (!isGivenUp) {
                        next.accept(value);
                    }
                },
                channel.threads::onLoop);
    }

    private void observe(SessionState state) {
        boolean endsSession = state == SessionState.EXPIRED || state == SessionState.CLOSED;
        if (endsSession || (state == SessionState.DISCONNECTED && scope == Lock.Scope.CONNECTION)) {
            isInterrupted = true;
            if (isHeld) {
                if (!isObserved && state != SessionState.CLOSED) {
                    Threads.LOG.log(
                            Level.WARNING,
                            "the lock {0} is lost with its {1}",
                            name,
                            endsSession ? "session" : "connection");
                }
                lost.complete(true);
                end(!endsSession);
            }
        }
    }

    private void end(boolean mayBeKnown) {
        if (isGivenUp) {
            return;
        }
        isGivenUp = true;
        channel.session.observers.remove(observer);
        pending.cancel(false);
        acquired.cancel(false);
        boolean wasHeld = lost.cancel(false);
        if (mayBeKnown) {
            channel.insist(Json.variant("release_lock", "name", name))
                    .whenComplete(
                            (answer, error) -> released.complete(wasHeld && error == null && answer.hasChanged()));
        } else {
            released.complete(false);
        }
    }
}
