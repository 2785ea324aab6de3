package quorate;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Read;
import quorate.protocol.Result;
import quorate.protocol.Retries;
import quorate.protocol.Threads;

/** Fetches the logins for an authentication handler. It serves for as long as it holds the lock of its instance. */
final class Authenticator implements Registration {
    private static final int RUNNING_MAX = 64;

    private final Channel channel;
    private final Locks locks;
    private final String name;
    private final AuthenticationHandler handler;
    private final Semaphore running = new Semaphore(RUNNING_MAX);
    private final CompletableFuture<Boolean> ended = new CompletableFuture<>();
    private volatile LockClaim claim;
    /** The generation of the last session that has had the permission. */
    private int permittedIn;

    private long waitedMs;

    Authenticator(Channel channel, Locks locks, String name, AuthenticationHandler handler) {
        this.channel = channel;
        this.locks = locks;
        this.name = name;
        this.handler = handler;
        claim = newClaim();
        permittedIn = channel.session.generation();
    }

    Registration start() {
        try {
            Failures.await(channel.limited(claim.acquired));
            poll(false);
        } catch (RuntimeException error) {
            close();
            throw error;
        }
        channel.threads.onWorker(this::serve);
        return this;
    }

    @Override
    public CompletableFuture<?> closed() {
        return Result.of(channel.threads, CompletableFuture.anyOf(channel.session.ended, ended));
    }

    @Override
    public void close() {
        ended.complete(true);
        claim.giveUp();
    }

    private LockClaim newClaim() {
        LockClaim next = locks.claim(
                "authenticator:" + name + "@"
                        + Long.toHexString(ThreadLocalRandom.current().nextLong()),
                Lock.Scope.CONNECTION,
                true);
        next.isObserved = true;
        return next;
    }

    private void serve() {
        try {
            while (!ended.isDone()) {
                serveOnce();
            }
        } catch (RuntimeException error) {
            if (!channel.session.isClosing() && ended.completeExceptionally(error)) {
                Threads.LOG.log(Level.WARNING, "the authentication handler " + name + " has ended", error);
            }
        } finally {
            claim.giveUp();
        }
    }

    private void serveOnce() {
        try {
            if (claim.lost.isDone() || !poll(true)) {
                claim.giveUp();
                Failures.await(channel.pause());
                claim = newClaim();
                Failures.await(claim.acquired);
            } else {
                permittedIn = channel.session.generation();
                waitedMs = 0;
            }
        } catch (QuorateException.PermissionDenied denied) {
            // A control client may be about to grant a renewed session its role.
            if (permittedIn == channel.session.generation() || waitedMs >= Retries.PATIENCE_MS) {
                throw denied;
            }
            claim.giveUp();
            waitedMs += Retries.PAUSE_MAX_MS;
            Failures.await(channel.pause(Retries.PAUSE_MAX_MS));
        }
    }

    /** Returns whether this instance still serves. */
    private boolean poll(boolean waits) {
        JsonNode answer = Failures.await(channel.poll(
                waitMs -> Json.variant("next_credentials", "handler", name, "wait_ms", waits ? waitMs : 0)));
        if (answer.hasNonNull("shown")) {
            running.acquireUninterruptibly();
            channel.threads
                    .blocking(() -> decide(answer.path("shown")))
                    .whenComplete((sent, error) -> running.release());
        }
        return answer.isMissingNode() || answer.path("serves").asBoolean();
    }

    private CompletableFuture<JsonNode> decide(JsonNode shown) {
        var attempt = new AuthenticationHandler.Attempt(
                shown.path("principal").asText(),
                Optional.ofNullable(shown.path("password").textValue()),
                Optional.ofNullable(shown.path("token").textValue()),
                Json.texts(shown.path("properties")),
                shown.path("address").asText());
        try {
            return send(shown, handler.decide(attempt).encoded(attempt.token().isPresent()));
        } catch (Exception | Error error) {
            Threads.LOG.log(Level.ERROR, "the authentication handler " + name + " has failed at the " + attempt, error);
            return send(shown, Map.of("deny", "the handler has failed"));
        }
    }

    private CompletableFuture<JsonNode> send(JsonNode shown, Object verdict) {
        var query = Json.variant("decide_credentials", "handler", name, "id", shown.path("id"), "verdict", verdict);
        return channel.read(new Read(Read.Kind.POLL, query, channel.timeout)).whenComplete((accepted, error) -> {
            if (error != null && !channel.session.isClosing()) {
                Threads.LOG.log(
                        Level.WARNING, "a verdict of the authentication handler " + name + " was not accepted", error);
            }
        });
    }
}
