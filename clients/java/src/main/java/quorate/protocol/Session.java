package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import quorate.QuorateException;
import quorate.SessionState;

/**
 * One session over all its connections, and the sessions that replace it. The loop owns its state. Any thread may call
 * the public methods, and the program's calls enter through {@link Channel}.
 */
public final class Session {
    /** Calls, later values, idle heartbeats, pieces and raw values. */
    private static final int FEATURES = 8 + 32 + 64 + 512 + Line.RAW_VALUES;

    private static final int DELTAS = 256;
    private static final long CLOSE_PATIENCE_MS = 5_000;
    private static final long GOODBYE_MS = 2_000;
    private static final String GOODBYE = "{\"goodbye\":true}";

    public final Calls calls = new Calls();
    /** Completes when the session is closed, and fails if it ends for another reason. */
    public final CompletableFuture<Boolean> ended = new CompletableFuture<>();
    /** These observers run on the loop. */
    public final Set<Consumer<SessionState>> observers = ConcurrentHashMap.newKeySet();

    public final Subscriptions subscriptions;
    /** The program's observer. Unlike the others, it also takes a suspended session for disconnected. */
    public volatile Consumer<SessionState> listener = state -> {};

    final Settings settings;
    final Dispatcher dispatcher;
    final Outbox outbox = new Outbox(this);
    final Liveness liveness = new Liveness();
    final List<Reads> reads =
            Arrays.stream(Read.Kind.values()).map(kind -> new Reads(this, kind)).toList();
    final EventFlow events;
    final Registrations registrations = new Registrations(this);
    final Retries retries;

    Search search;

    @Nullable
    Link link;
    /** Returns true if it replaces the ended session. */
    Predicate<QuorateException> renewal = error -> false;
    /** The program's calls wait while it is unknown which user the session has. */
    boolean isHeld = true;
    /** Why new calls fail. It is set as soon as the close begins. */
    volatile @Nullable QuorateException end;

    long lastRead;
    volatile long openedAt;

    private final Compaction compaction = new Compaction(this);
    private final AtomicInteger generation = new AtomicInteger();
    private CompletableFuture<Boolean> opening = new CompletableFuture<>();
    private Object credentials = "anonymous";
    private volatile String id = "";
    private volatile String node = "";
    private @Nullable SessionState reported;
    private long greetedAt;
    private long leaveAt = Long.MAX_VALUE;
    private long answeredAt;
    private boolean isFailure;
    private boolean isLeaving;

    /** With a start position, the first selection replays the events after it. */
    public Session(Settings settings, @Nullable Position start) {
        this.settings = settings;
        search = new Search(this, settings);
        retries = new Retries(settings.threads());
        dispatcher = new Dispatcher(settings.threads(), this::readLines);
        subscriptions = new Subscriptions(this, start != null);
        events = new EventFlow(this, subscriptions, start);
        settings.threads().onNextTick(this::tick);
    }

    public Threads threads() {
        return settings.threads();
    }

    public String id() {
        return id;
    }

    public String node() {
        return node;
    }

    /** Returns whether the session has ended, or is about to. */
    public boolean isClosing() {
        return end != null;
    }

    /** Returns the number of sessions that this one has replaced. */
    public int generation() {
        return generation.get();
    }

    /** Ends the session. Without an error, it first waits for its commands for as long as answers arrive. */
    public CompletableFuture<Boolean> close(@Nullable QuorateException error) {
        threads().onLoop(() -> {
            if (end == null) {
                isFailure = error != null;
                end = error != null
                        ? error
                        : Failures.of(Failures.NO_SUCH_SESSION, "the client is closed: connect again");
                answeredAt = Threads.now();
                leaveIfDone();
            }
        });
        return ended.exceptionally(failure -> false);
    }

    CompletableFuture<Boolean> open(Object shown) {
        var opened = new CompletableFuture<Boolean>();
        threads().onLoop(() -> {
            if (end != null) {
                opened.completeExceptionally(end);
                return;
            }
            opening = opened;
            credentials = shown;
            search.start();
        });
        return opened;
    }

    boolean hasFailed() {
        return isFailure;
    }

    @SuppressWarnings("EnumOrdinal")
    Reads readsOf(Read.Kind kind) {
        return reads.get(kind.ordinal());
    }

    void release() {
        isHeld = isLeaving;
        outbox.proceed();
        reads.forEach(Reads::flush);
    }

    /** Gives a new session the selections and the handlers of the old one, and lets calls continue. */
    void restore() {
        subscriptions.restore();
        registrations.restore();
        release();
        tell(SessionState.RENEWED);
    }

    String hello(@Nullable String secret) {
        greetedAt = System.currentTimeMillis();
        var hello = Json.object(
                "version",
                1,
                "client",
                "java/0.2",
                "features",
                FEATURES + (events.wantsDeltas ? DELTAS : 0),
                "properties",
                settings.properties());
        hello.putAll(settings.hello());
        hello.put("credentials", secret == null ? credentials : "anonymous");
        if (secret == null) {
            openedAt = greetedAt;
            if (events.start != null) {
                hello.putAll(Json.variant("from", "position", events.start.text()));
            }
        } else {
            hello.put("resume", events.deliveries.resume(id, secret));
        }
        return Json.write(Map.of("hello", hello));
    }

    void welcomed(Link next, JsonNode welcome) {
        if (welcome.path("last_request").asLong() < outbox.first - 1) {
            // The restored session would keep its locks until it expires.
            next.onChange = next::abort;
            next.send(GOODBYE);
            threads().after(GOODBYE_MS, next::abort);
            fail(Failures.of(
                    Failures.EXPIRED, "the cluster has lost acknowledged changes: check them in a new session"));
            return;
        }
        detach();
        String formerNode = node;
        id = welcome.path("session").asText();
        node = welcome.path("node").asText();
        link = next;
        next.welcome(welcome);
        next.onChange = this::readLines;
        liveness.restart(welcome.path("limits"), greetedAt);
        events.welcome(welcome);
        outbox.attach(welcome.at("/limits/in_flight_max").asInt());
        reads.forEach(Reads::flush);
        if (isLeaving) {
            next.send(GOODBYE);
        } else if (!opening.complete(true)) {
            tell(node.equals(formerNode) ? SessionState.RECONNECTED : SessionState.FAILED_OVER);
        }
        readLines();
    }

    void readLines() {
        Link from = link;
        if (from == null || search.isGreeting()) {
            return;
        }
        try {
            while (from.equals(link) && !from.lines.isEmpty()) {
                take(from, from.lines.remove());
            }
            if (!isLeaving && !events.proceed()) {
                lost(missingBase());
            }
        } catch (RuntimeException | StackOverflowError | OutOfMemoryError error) {
            // No later event may be delivered, because one is missing.
            isFailure = true;
            end = error instanceof QuorateException known
                    ? known
                    : Failures.of(Failures.MALFORMED, "could not read a line of the node: " + error, false, error);
            leaveIfDone();
        }
        outbox.flush();
        if (from.equals(link) && from.end != null) {
            lost(from.end);
        }
        leaveIfDone();
    }

    /** The session has ended in the cluster, or could not be opened. */
    void fail(QuorateException error) {
        if (ended.isDone()) {
            return;
        }
        boolean isReplaced = end == null && renewal.test(error);
        boolean wasOpen = !search.welcome.isMissingNode();
        search.stop();
        detach();
        isHeld = true;
        generation.incrementAndGet();
        retries.clear();
        registrations.suspend();
        opening.completeExceptionally(error);
        if (!isReplaced) {
            finish(error);
            return;
        }
        events.forgetSession();
        outbox.restart(error);
        readsOf(Read.Kind.LOGIN).fail(error);
        search = new Search(this, settings);
        if (wasOpen) {
            tell(SessionState.EXPIRED);
        }
    }

    /** Gets all current values again, by a resume without a position. */
    void reload() {
        events.deliveries.needsReset = true;
        Link from = link;
        threads().onLoop(() -> {
            if (from != null && from.equals(link)) {
                lost(Failures.of(Failures.DEADLINE, "current values are missing"));
            }
        });
    }

    void tell(SessionState state) {
        Threads.LOG.log(Level.DEBUG, "session {0} on {1}: {2}", id, node, state);
        observers.forEach(observer -> observer.accept(state));
        report(state);
    }

    private void report(SessionState state) {
        if (state != SessionState.DISCONNECTED || state != reported) {
            reported = state;
            listener.accept(state);
        }
    }

    private void finish(QuorateException error) {
        isFailure |= end == null;
        QuorateException reason = end == null ? error : end;
        end = reason;
        isLeaving = true;
        subscriptions.end(reason, isFailure);
        outbox.fail(reason);
        reads.forEach(kind -> kind.fail(reason));
        tell(SessionState.CLOSED);
        if (isFailure) {
            ended.completeExceptionally(reason);
        } else {
            ended.complete(true);
        }
    }

    private void leaveIfDone() {
        QuorateException reason = end;
        if (reason == null
                || isLeaving
                || !(isFailure || outbox.isEmpty() || Threads.now() - answeredAt > CLOSE_PATIENCE_MS)) {
            return;
        }
        isLeaving = isHeld = true;
        if (search.welcome.isMissingNode()) {
            fail(reason);
            return;
        }
        // Without a connection the search continues, because only a goodbye frees the session's locks at once.
        if (link != null) {
            link.send(GOODBYE);
        }
        threads().after(GOODBYE_MS, () -> fail(reason));
    }

    private void take(Link from, Line text) {
        JsonNode line = LineParser.parse(text);
        if (line.has("p") || line.has("item") || line.has("bulk_end")) {
            if (!isLeaving && !events.take(line, text)) {
                lost(missingBase());
            }
        } else if (line.has("ok")) {
            JsonNode range = line.path("ok");
            Position index = Position.of(range.path(2));
            for (int step = 0; step < range.path(1).asInt(); step++) {
                answered(from, range.path(0).asLong() + step, new Answer(index.plus(step), MissingNode.getInstance()));
            }
        } else if (line.has("n")) {
            answered(from, line.path("n").asLong(), new Answer(Position.of(line.path("index")), line));
        } else if (line.has("r") && line.path("r").asLong() == 0) {
            liveness.pong(line.path("reply"));
        } else if (line.has("r")) {
            events.deliveries.answered(Position.of(line.path("reply").path("index")));
            long number = line.path("r").asLong();
            JsonNode reply = line.path("reply");
            reads.forEach(kind -> kind.answer(number, reply));
        } else if (line.has("asked")) {
            calls.dispatch(threads(), from, line.path("call").asLong(), line.path("asked"));
        } else if (line.has("beat")) {
            liveness.idleMs = line.path("next_ms").asLong();
        } else if (line.has("throttled")) {
            outbox.throttle(
                    line.at("/throttled/first").asLong(),
                    line.at("/throttled/retry_ms").asLong());
        } else if (line.has("suspended")) {
            boolean isStopping = line.at("/suspended/code").asInt() == Failures.DRAINING;
            leaveAt = Threads.now()
                    + (isStopping ? 0 : line.at("/suspended/retry_ms").asLong());
            if (!isStopping && !isLeaving && reported != null && reported != SessionState.EXPIRED) {
                report(SessionState.DISCONNECTED);
            }
        } else if (line.has("resumed")) {
            leaveAt = Long.MAX_VALUE;
            if (reported == SessionState.DISCONNECTED) {
                report(SessionState.RECONNECTED);
            }
            outbox.proceed();
        } else if (line.has("close")) {
            lost(Failures.of(line.path("close")));
        }
    }

    private static QuorateException missingBase() {
        return Failures.of(Failures.DEADLINE, "the base of a delta is missing");
    }

    private void answered(Link from, long number, Answer answer) {
        if (end != null) {
            answeredAt = Threads.now();
        }
        events.deliveries.answered(answer.index());
        outbox.answer(from, number, answer);
    }

    private void tick() {
        if (ended.isDone()) {
            return;
        }
        threads().onNextTick(this::tick);
        outbox.expire(Threads.now());
        leaveIfDone();
        if (link == null || isLeaving || search.isGreeting()) {
            return;
        }
        compaction.tick();
        var verdict = liveness.tick(link, !outbox.isEmpty() || reads.stream().anyMatch(Reads::awaitsAnswer));
        if (verdict == Liveness.Verdict.DEAD) {
            lost(Failures.of(Failures.DEADLINE, "the node is silent"));
        } else if (Threads.now() >= leaveAt) {
            search.start();
        } else if (verdict == Liveness.Verdict.ALIVE) {
            search.stop();
        } else if (verdict == Liveness.Verdict.SUSPECT && !search.isNeeded) {
            // The connection stays until another one has the session.
            liveness.searching();
            search.start();
        }
    }

    private void lost(QuorateException reason) {
        if (!Failures.isTransient(reason.code())) {
            fail(reason);
            return;
        }
        // A quarantined node may have sent wrong data.
        events.deliveries.isResetting |= reason.code() == Failures.QUARANTINED;
        detach();
        search.start();
    }

    private void detach() {
        leaveAt = Long.MAX_VALUE;
        if (link != null) {
            link.abort();
            link = null;
            events.detach();
            reads.forEach(Reads::detach);
            if (!isLeaving) {
                tell(SessionState.DISCONNECTED);
            }
        }
    }
}
