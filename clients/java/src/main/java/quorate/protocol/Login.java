package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import quorate.QuorateException;
import quorate.SessionState;

/**
 * Keeps a session logged in: it replaces tokens before they expire, and sessions after they have expired. It presents
 * one set of credentials at a time, because a node does not decide on them in the order of their arrival.
 */
public final class Login {
    private static final Set<Integer> RENEWED =
            Set.of(Failures.WRONG_SECRET, Failures.EXPIRED, Failures.CREDENTIALS_EXPIRED);
    /** These refusals of a hello pass when other clients leave. */
    private static final Set<Integer> LIMITS = Set.of(Failures.TOO_MANY, Failures.STATE_LIMIT);
    /** Such sessions end early with their node, and no error code says so. */
    private static final String NOT_REPLICATED = "sessions are not replicated";

    private static final long PAUSE_MS_MIN = 50;
    private static final long PAUSE_MS_MAX = 5_000;
    private static final long RETRY_MS_MAX = 1_000;
    private static final long SOURCE_MS_MIN = 2_000;

    public final Channel channel;

    private final Session session;
    private final Threads threads;
    private final Semaphore turn = new Semaphore(0, true);
    /** The generation of the newest session that has been opened. The holder of the turn owns it. */
    private int opened;

    private volatile Identity identity;
    private volatile long expiresAt = Long.MAX_VALUE;
    private volatile long renewAt = Long.MAX_VALUE;
    private long pauseMs = PAUSE_MS_MIN;

    public Login(Session session, Identity identity) {
        this.session = session;
        this.identity = identity;
        channel = new Channel(session);
        threads = session.threads();
    }

    /** Opens the first session, and blocks until then. */
    public void open() {
        Future<?> timer = new CompletableFuture<>();
        try {
            Object shown = identity.present(threads, channel.timeout.toMillis());
            timer = threads.after(channel.timeout.toMillis(), () -> session.close(session.search.timeout()));
            Failures.await(session.open(shown));
            checkUser(0);
        } catch (QuorateException error) {
            session.close(error).join();
            throw error;
        } finally {
            timer.cancel(false);
            turn.release();
        }
        inSession(0, () -> {
            session.renewal = this::replaces;
            session.release();
            session.tell(SessionState.OPENED);
            watchToken();
        });
    }

    /** Presents other credentials, and blocks until the answer. If they are refused, the previous ones stay in use. */
    public void change(Identity next) {
        try {
            if (!turn.tryAcquire(channel.timeout.toMillis(), TimeUnit.MILLISECONDS)) {
                throw Failures.of(Failures.DEADLINE, "no node answers, so the user has not changed");
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
            throw Failures.of(Failures.NONE, "interrupted before the user has changed", false, interrupted);
        }
        try {
            try {
                adopt(next);
            } finally {
                turn.release();
            }
            // This read waits for a session that is being renewed.
            Failures.await(channel.query("ping"));
        } catch (QuorateException error) {
            if (error.code() == Failures.DEADLINE) {
                // The program cannot know which user the session has.
                session.close(error);
            }
            throw error;
        }
    }

    /** If the session has expired, its replacement will present the credentials. */
    private void adopt(Identity next) {
        if (opened == session.generation()) {
            present(next.present(threads, channel.timeout.toMillis()));
        }
        identity = next;
        expiresAt = renewAt = Long.MAX_VALUE;
        checkUser(opened);
    }

    /** Repeats a login that the cluster cannot decide yet, for example while an authentication handler is away. */
    private void present(Object shown) {
        long deadline = Threads.now() + channel.timeout.toMillis();
        for (long waitMs = PAUSE_MS_MIN; ; waitMs = Math.min(2 * waitMs, RETRY_MS_MAX)) {
            try {
                ask(Map.of("reauthenticate", shown));
                return;
            } catch (QuorateException error) {
                if (!channel.isPassing(error) || Threads.now() + waitMs >= deadline) {
                    throw error;
                }
                Failures.await(channel.pause(Search.jittered(waitMs)));
            }
        }
    }

    private void inTurn(Runnable work) {
        threads.onWorker(() -> {
            turn.acquireUninterruptibly();
            try {
                work.run();
            } finally {
                turn.release();
            }
        });
    }

    private boolean replaces(QuorateException error) {
        if (!session.settings.renewsSession() || !isRenewable(error)) {
            return false;
        }
        Threads.LOG.log(Level.WARNING, "opening a new session in place of {0}: {1}", session.id(), error.getMessage());
        if (System.currentTimeMillis() - session.openedAt > PAUSE_MS_MAX) {
            pauseMs = PAUSE_MS_MIN;
        }
        renewAt = Long.MAX_VALUE;
        reopenSoon(session.generation() + 1);
        return true;
    }

    private boolean isRenewable(QuorateException error) {
        if (session.search.welcome.isMissingNode()) {
            return LIMITS.contains(error.code()) || (error.code() == Failures.TOKEN_EXPIRED && identity.isRenewable);
        }
        if (error.code() != Failures.NO_SUCH_SESSION) {
            return RENEWED.contains(error.code());
        }
        // A node does not say why a session is gone. If it cannot have expired yet, somebody has closed it. The other
        // half of the timeout allows for the time that a node needs to notice that it has lost the quorum.
        long earliestExpiry =
                Math.min(session.liveness.confirmedAt + session.liveness.reconnectTimeoutMs / 2, expiresAt);
        boolean wasClosed = session.search.isOwnRefusal && System.currentTimeMillis() < earliestExpiry;
        return !wasClosed || String.valueOf(error.getMessage()).contains(NOT_REPLICATED);
    }

    private void reopenSoon(int generation) {
        threads.after(Search.jittered(pauseMs), () -> inTurn(() -> reopen(generation)));
        pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX);
    }

    private void reopen(int generation) {
        try {
            Failures.await(session.open(identity.present(threads, channel.timeout.toMillis())));
            opened = generation;
            checkUser(generation);
            inSession(generation, session::restore);
        } catch (QuorateException error) {
            inSession(generation, () -> {
                Threads.LOG.log(Level.WARNING, "could not open a new session: {0}", error.getMessage());
                reopenSoon(generation);
            });
        }
    }

    /** Compares wall times, because timers stop while the machine sleeps. */
    private void watchToken() {
        if (session.end != null) {
            return;
        }
        if (System.currentTimeMillis() >= renewAt && session.link != null && !session.isHeld) {
            renewAt = Long.MAX_VALUE;
            int generation = session.generation();
            inTurn(() -> replaceToken(generation));
        }
        threads.onNextTick(this::watchToken);
    }

    private void replaceToken(int generation) {
        try {
            // A source that hangs must leave time for another call.
            long sourceMs = Math.max((expiresAt - System.currentTimeMillis()) / 2, SOURCE_MS_MIN);
            Object shown = identity.present(threads, Math.min(sourceMs, channel.timeout.toMillis()));
            if (generation != session.generation()) {
                return;
            }
            // Only the cluster knows whose token it is, so the program's calls wait until it has named the user.
            // A login that is postponed is repeated later, so that they do not wait for an absent handler.
            inSession(generation, () -> session.isHeld = true);
            try {
                ask(Map.of("reauthenticate", shown));
            } finally {
                checkUser(generation);
                inSession(generation, session::release);
            }
        } catch (QuorateException error) {
            inSession(generation, () -> {
                Threads.LOG.log(
                        Level.WARNING, "session {0} could not renew its token: {1}", session.id(), error.getMessage());
                renewAfter(0.25);
            });
        }
    }

    /** Reads the expiry time, and ends the session if a token has given it another user. */
    private void checkUser(int generation) {
        while (identity.isRenewable && generation == session.generation()) {
            JsonNode info;
            try {
                info = ask("session_info");
            } catch (QuorateException passing) {
                Failures.await(channel.pause());
                continue;
            }
            String user = info.path("principal").asText();
            String first = identity.firstUser(user);
            if (!first.equals(user)) {
                var error = Failures.of(
                        Failures.BAD_CREDENTIALS,
                        "a token has changed the user from " + first + " to " + user
                                + ": connect again, or call reauthenticate");
                session.close(error);
                throw error;
            }
            // The lifetime counts from the session's start, because the cluster's clock may differ from this machine's.
            JsonNode times = info.path("properties");
            expiresAt = times.has("$ExpiryTime")
                    ? session.openedAt
                            + times.path("$ExpiryTime").asLong()
                            - times.path("$StartTime").asLong()
                    : Long.MAX_VALUE;
            renewAfter(0.75);
            return;
        }
    }

    private void renewAfter(double shareOfLifetime) {
        long now = System.currentTimeMillis();
        renewAt = now + (long) (shareOfLifetime * (double) (expiresAt - now));
    }

    private JsonNode ask(Object query) {
        return Failures.await(channel.read(new Read(Read.Kind.LOGIN, query, channel.timeout)));
    }

    /** Runs a step on the loop, unless its session has ended. */
    private void inSession(int generation, Runnable step) {
        threads.onLoop(() -> {
            if (generation == session.generation() && !session.hasFailed()) {
                step.run();
            }
        });
    }
}
