package quorate;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.core.type.TypeReference;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Calls;
import quorate.protocol.Channel;
import quorate.protocol.Identity;
import quorate.protocol.Login;
import quorate.protocol.Result;
import quorate.protocol.Threads;

/**
 * A session with a Quorate cluster, made by {@link Quorate#connect()}. Any number of threads can share it.
 *
 * <p>Changes are applied once and in the order of the calls, also through a failover. A future completes when a quorum
 * has stored the change, or fails with a {@link QuorateException}. Callbacks and listeners may block. Each argument
 * that is named {@code value} is converted as by {@link Value#of}, with the client's {@link Quorate#mapper mapper}.
 */
public final class Client implements AutoCloseable {
    private final Login login;
    private final Channel channel;
    private final TopicWriter writer;
    private final TopicReader reader;
    private final Locks locks;
    private final QueueWorkers workers;
    private final EventSource source;
    private final CompletableFuture<?> stopped;
    private CompletableFuture<?> reported = CompletableFuture.completedFuture(true);
    /** Whether the program learns by itself that the session has ended. */
    private volatile boolean isObserved;

    Client(Login login, @Nullable Consumer<SessionState> listener) {
        this.login = login;
        channel = login.channel;
        source = new EventSource(channel);
        writer = new TopicWriter(channel);
        reader = new TopicReader(channel);
        locks = new Locks(channel);
        workers = new QueueWorkers(channel);
        if (listener != null) {
            isObserved = true;
            channel.session.listener = state ->
                    reported = reported.thenRunAsync(() -> Feed.guarded(listener, state), channel.threads::onWorker);
        }
        stopped = channel.session
                .ended
                .exceptionally(error -> false)
                .thenRun(() -> channel.threads.onLoop(channel.threads::stop));
    }

    /** Blocks until the first session is open. */
    Client open() {
        login.open();
        channel.session.ended.whenComplete((closed, error) -> {
            if (error != null && !isObserved) {
                Threads.LOG.log(Level.WARNING, "session {0} has ended: {1}", sessionId(), error.getMessage());
            }
        });
        return this;
    }

    /** Returns the ID of the client's session, which changes when the session is renewed. */
    public String sessionId() {
        return channel.session.id();
    }

    /** Returns the name of the node that serves the session, or has served it last. */
    public String node() {
        return channel.session.node();
    }

    /** Adds a topic without a value and without properties. The result is false if that topic exists. */
    public CompletableFuture<Boolean> add(String path, TopicType type) {
        return add(path, type, Map.of());
    }

    /** Adds a topic without a value. The result is false if it exists with this type and these properties. */
    public CompletableFuture<Boolean> add(String path, TopicType type, Map<String, String> properties) {
        return writer.add(path, type, properties);
    }

    /**
     * Sets a topic, and adds it if it is missing. The result is its new version, or empty if it had this value.
     *
     * @param options conditions, {@code add} or {@code existing}, {@code idempotencyKey} and {@code timeout}
     */
    public CompletableFuture<Optional<Version>> set(String path, Object value, WriteOption... options) {
        return writer.set(path, value, options);
    }

    /**
     * Applies a JSON Patch (RFC 6902) to a JSON topic, as a whole or not at all. The result is that of {@link #set}.
     *
     * @param operations a list of maps or records, or the text of a JSON array
     * @param options conditions, {@code idempotencyKey} and {@code timeout}
     */
    public CompletableFuture<Optional<Version>> patch(String path, Object operations, WriteOption... options) {
        return writer.patch(path, operations, options);
    }

    /**
     * Sends a message to the subscribers of a path. No topic is needed or changed.
     *
     * @param options {@code headers}, {@code idempotencyKey} and {@code timeout}
     */
    public CompletableFuture<Version> publish(String path, Object value, WriteOption... options) {
        return writer.publish(path, value, options);
    }

    /**
     * Applies all steps or none. The result is the new version of the topics that are set.
     *
     * @param options {@code idempotencyKey} and {@code timeout}
     */
    public CompletableFuture<Version> transact(List<Step> steps, WriteOption... options) {
        return writer.transact(steps, options);
    }

    /**
     * Sets or replaces the session's will: the value that an existing topic gets when the client has been disconnected
     * for {@code delay}, or its session ends without {@link #close}. A renewed session sets the will again.
     */
    public CompletableFuture<?> setWill(String path, Object value, Duration delay) {
        return writer.setWill(path, value, delay);
    }

    /** Deletes the session's will, if it has one. */
    public CompletableFuture<?> clearWill() {
        return writer.clearWill();
    }

    /**
     * Removes topics, and counts them. Many topics take several commands, which later calls and a close can overtake.
     */
    public CompletableFuture<Long> remove(String selector) {
        return result(writer.remove(requireNonNull(selector, "the selector is null"), null, 0));
    }

    /** Reads one topic. The result is empty if it is missing, or this client may select but not read it. */
    public CompletableFuture<Optional<Topic>> get(String path, ReadOption... options) {
        return Result.of(channel.threads, reader.fetch(">" + Topic.canonical(path), options), found -> found.stream()
                .findFirst());
    }

    /**
     * Reads topics once, in the order of their paths.
     *
     * @param options the options of every read, and {@code limit}
     */
    public CompletableFuture<List<Topic>> fetch(String selector, ReadOption... options) {
        return result(reader.fetch(selector, options));
    }

    /**
     * Reads the values of a topic that the log still has.
     *
     * @param options the options of every read, {@code limit}, {@code from} and {@code newestFirst}
     */
    public CompletableFuture<History> history(String path, ReadOption... options) {
        return result(reader.history(path, options));
    }

    /**
     * Subscribes to the current values and every later change. The future completes when the current values are
     * buffered. All subscriptions share the client's session, which can have 1,024.
     *
     * @throws IllegalArgumentException if the selector has the wildcards of MQTT
     */
    public CompletableFuture<Feed<Event>> subscribe(String selector) {
        return source.subscribe(selector, null);
    }

    /** Subscribes, and passes the events to a listener as {@link Feed#listen} does. */
    public CompletableFuture<Feed<Event>> subscribe(String selector, Consumer<? super Event> listener) {
        return source.subscribe(selector, requireNonNull(listener, "the listener is null"));
    }

    /**
     * Subscribes, and passes each value to a listener as by {@link Value#as(Class)}. A misfit is logged and skipped.
     */
    public <T> CompletableFuture<Feed<Event>> subscribe(
            String selector, Class<T> type, TopicListener<? super T> listener) {
        requireNonNull(type, "the type is null");
        return subscribe(selector, new TypedValues<T>(value -> value.as(type), listener));
    }

    /** Subscribes, and passes each value to a listener as a generic type. */
    public <T> CompletableFuture<Feed<Event>> subscribe(
            String selector, TypeReference<T> type, TopicListener<? super T> listener) {
        requireNonNull(type, "the type is null");
        return subscribe(selector, new TypedValues<T>(value -> value.as(type), listener));
    }

    /** Subscribes to batches: first all current values, and then the events of each command, such as a transaction. */
    public CompletableFuture<Feed<List<Event>>> subscribeBatches(String selector) {
        return source.subscribeBatches(selector);
    }

    /**
     * Returns all events of the session, each once, beginning with the topics that it has. This includes the topics
     * that a control client has subscribed it to. It subscribes to nothing.
     */
    public Feed<Event> events() {
        return source.events();
    }

    /** Returns the same events as {@link #events}, in batches. A transaction is one batch across all subscriptions. */
    public Feed<List<Event>> batches() {
        return source.batches();
    }

    /**
     * Returns the events of the topics that a control client has subscribed the session to, and that no subscription of
     * this client matches. If one matches later, the topic is unsubscribed here with the reason {@code subscription}.
     */
    public Feed<Event> fallback() {
        return source.fallback();
    }

    /** Returns the calls for the time series at a path. */
    public TimeSeries series(String path) {
        return new TimeSeries(channel, Topic.canonical(path));
    }

    /** Waits for a lock that is held until its release, or until the session ends. */
    public CompletableFuture<Lock> lock(String name) {
        return lock(name, Lock.Scope.SESSION);
    }

    /**
     * Waits for a lock without a time limit. Locks are not reentrant. {@code cancel} and {@code orTimeout} end the
     * wait.
     */
    public CompletableFuture<Lock> lock(String name, Lock.Scope scope) {
        return locks.lock(name, scope);
    }

    /** Acquires a lock for the session. The result is empty if any session, including this one, holds it. */
    public CompletableFuture<Optional<Lock>> tryLock(String name) {
        return tryLock(name, Lock.Scope.SESSION);
    }

    /** Acquires a lock with this scope, if it is free. */
    public CompletableFuture<Optional<Lock>> tryLock(String name, Lock.Scope scope) {
        return locks.tryLock(name, scope);
    }

    /**
     * Waits as a standby until only this session may update the topics at and below a path. The branch passes on as
     * soon as the connection is lost.
     */
    public CompletableFuture<Lock> exclusiveWriter(String branch) {
        return exclusiveWriter(branch, Lock.Scope.CONNECTION);
    }

    /** Waits until this session is the exclusive writer of a branch, with this scope. */
    public CompletableFuture<Lock> exclusiveWriter(String branch, Lock.Scope scope) {
        return lock("writer:" + Topic.canonical(branch), scope);
    }

    /** Returns the calls that send and handle requests. */
    public Requests requests() {
        return new Requests(channel);
    }

    /** Returns the calls that take the jobs of a work queue. */
    public WorkQueue queue(String name) {
        return new WorkQueue(channel, workers, name);
    }

    /** Returns the calls that list, watch and control the sessions of the cluster. */
    public Sessions sessions() {
        return new Sessions(channel);
    }

    /**
     * Reports subscriptions at or below a path that match no topic, with these properties of their sessions. The
     * handler runs concurrently.
     */
    public CompletableFuture<Registration> handleMissingTopics(
            String path, Consumer<MissingTopics> handler, String... properties) {
        requireNonNull(handler, "the handler is null");
        return CallHandler.register(channel, Calls.MISSING_TOPICS, path, List.of(properties), (call, answer) -> {
            answer.accept("received");
            Feed.guarded(handler, MissingTopics.of(call));
        });
    }

    /** Serves as the authentication handler of this name. Several clients can serve one name. */
    public CompletableFuture<Registration> handleAuthentication(String name, AuthenticationHandler handler) {
        requireNonNull(name, "the name is null");
        requireNonNull(handler, "the handler is null");
        return Result.opening(
                channel.threads,
                channel.threads.blocking(() -> new Authenticator(channel, locks, name, handler).start()),
                Registration::close);
    }

    /**
     * Gives the client and its subscriptions another user. It blocks, so that every later call has that user.
     *
     * @throws QuorateException if the login is refused. If a timeout leaves the user unknown, the client ends.
     */
    public void reauthenticate(String principal, String password) {
        login.change(Identity.password(principal, password));
    }

    /** Changes to the user of another source of tokens, as {@link #reauthenticate(String, String)} does. */
    public void reauthenticate(Callable<String> tokens) {
        login.change(Identity.token(tokens, true));
    }

    /**
     * Completes after {@link #close}, and fails if the client ends for another reason, such as a close by an operator.
     */
    public CompletableFuture<?> closed() {
        isObserved = true;
        return result(channel.session.ended.copy());
    }

    /**
     * Stops the workers, and waits up to 30 s for their running jobs. Then it waits for the outstanding changes, until
     * no answer has come for 5 s, and ends the session, feeds, locks, handlers and threads. In the handler of a job, it
     * only begins the close.
     */
    @Override
    public void close() {
        var closing = workers.finish()
                .thenCompose(finished -> channel.controls.sent())
                .thenRun(() -> channel.session.close(null));
        if (workers.runsCaller()) {
            return;
        }
        closing.join();
        stopped.join();
        try {
            channel.threads.awaitEnd();
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private <T> CompletableFuture<T> result(CompletableFuture<T> operation) {
        return Result.of(channel.threads, operation);
    }
}
