package quorate;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import quorate.protocol.Channel;
import quorate.protocol.Result;
import quorate.protocol.Threads;

/**
 * A lock that the session has acquired. It can be lost unnoticed, so pass {@link Condition#held} with each change that
 * it protects.
 */
public final class Lock implements AutoCloseable {
    private static final long CLOSE_SECONDS = 2;

    /** What a lock is lost with, unless it is released. */
    public enum Scope {
        /** The lock survives a failover. After a crash, the next holder waits for the reconnect timeout. */
        SESSION,
        /** The lock passes on as soon as the connection is lost. */
        CONNECTION
    }

    private final Channel channel;
    private final LockClaim claim;
    private final Version sequence;

    Lock(Channel channel, LockClaim claim, Version sequence) {
        this.channel = channel;
        this.claim = claim;
        this.sequence = sequence;
    }

    /** Returns the name. */
    public String name() {
        return claim.name;
    }

    /** Returns a number that is higher for each new holder, with which other systems can shut out former holders. */
    public long fencingToken() {
        return (sequence.entry() << 16) | sequence.place();
    }

    /**
     * Completes when the client notices that the lock's session or connection has ended. It is cancelled by the
     * release.
     */
    public CompletableFuture<?> lost() {
        claim.isObserved = true;
        return Result.of(channel.threads, claim.lost.copy());
    }

    /** Returns whether the client has noticed the loss of the lock. */
    public boolean isLost() {
        claim.isObserved = true;
        return claim.lost.isDone() && !claim.lost.isCancelled();
    }

    /** Asks the node whether the session still holds the lock. */
    public CompletableFuture<Boolean> isHeld() {
        return Result.of(channel.threads, channel.query(claim.query(0)), state -> state.path("sequence")
                .asText()
                .equals(sequence.toString()));
    }

    /**
     * Releases the lock. The result is false if it had been lost. After a timeout, the release continues in the
     * background.
     */
    public CompletableFuture<Boolean> release() {
        return Result.of(channel.threads, channel.limited(claim.giveUp().copy()));
    }

    /** Releases the lock. If no node answers within 2 s, the release continues in the background. */
    @Override
    public void close() {
        try {
            claim.giveUp().get(CLOSE_SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException | TimeoutException unanswered) {
            Threads.LOG.log(Level.DEBUG, "the release of {0} continues in the background", name());
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    Version sequence() {
        return sequence;
    }
}
