package quorate.protocol;

import static java.util.Objects.requireNonNull;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import quorate.QuorateException;
import quorate.protocol.Delivery.Kind;

/**
 * Gives each subscription a selection scope of the session, and its share of the session's events. A subscription
 * begins when its initial values are complete, with a copy of the known topics that it matches. It therefore never sees
 * what other selections cause before that. The loop owns the state.
 */
public final class Subscriptions {
    private static final String EVERY_TOPIC = "?.*//";
    private static final Delivery CURRENT = new Delivery(Kind.CURRENT, "");

    final Set<Subscription> all = new LinkedHashSet<>();

    private final Session session;
    private final Routes routes = new Routes();
    private final List<Subscription> unfiltered = new ArrayList<>();
    private final List<Subscription> fallbacks = new ArrayList<>();
    /** Their selections wait for a new session, or for the end of a replay. */
    private final Set<Subscription> unsent = new LinkedHashSet<>();
    /** Their selections wait for values that are older than the replay. */
    private final Set<Subscription> fetching = new HashSet<>();
    /** They begin as soon as no initial value is outstanding. */
    private final Set<Subscription> due = new LinkedHashSet<>();
    /** They have had a reset, and wait for the current values. */
    private final Set<Subscription> reloading = new HashSet<>();
    /** They are closed, and keep their topics from the fallback until the node has deselected them. */
    private final Set<Subscription> closing = new HashSet<>();

    private final Set<Subscription> openBatches = new LinkedHashSet<>();
    private final Map<Deliveries.Change, CompletableFuture<Answer>> unanswered = new HashMap<>();
    private @Nullable Subscription replaying;
    /** The reset that tells the first subscription that it does not start where the program has asked. */
    private @Nullable Delivery missedStart;

    private long scopes;
    private int opening;
    private boolean wantsStart;
    private boolean lacksOlderValues;
    private boolean hasBegun;
    private boolean isSuspended;
    private boolean owesCurrent;

    Subscriptions(Session session, boolean wantsStart) {
        this.session = session;
        this.wantsStart = lacksOlderValues = wantsStart;
    }

    /** Selects the topics of a subscription. Any thread may call this. */
    public void select(Subscription subscription) {
        admit(subscription, () -> {
            subscription.scope = "feed-" + ++scopes;
            routes.add(subscription, requireNonNull(subscription.selector));
            long limitMs = session.settings.timeout().toMillis();
            Future<?> timer = session.threads().after(limitMs, () -> fail(subscription, timeout(limitMs)));
            opening++;
            subscription.opened.whenComplete((current, error) -> {
                timer.cancel(false);
                opening--;
            });
            unsent.add(subscription);
        });
    }

    /** Passes on all events of the session, or those of the topics that no selector matches. */
    public void watch(Subscription watcher, boolean isFallback) {
        admit(watcher, () -> {
            (isFallback ? fallbacks : unfiltered).add(watcher);
            watcher.isActive = watcher.owesCurrent = owesCurrent = true;
            watcher.opened.complete(true);
            routes.topics().stream()
                    .filter(topic -> topic.isFallback || !isFallback)
                    .toList()
                    .forEach(topic -> introduce(watcher, topic));
        });
    }

    private void admit(Subscription subscription, Runnable begin) {
        session.threads().onLoop(() -> {
            QuorateException end = session.end;
            if (end != null) {
                end(subscription, Failures.after(end, false), session.hasFailed());
                return;
            }
            all.add(subscription);
            begin.run();
            settle();
            if (session.events.isHeldBack()) {
                session.readLines();
            }
        });
        subscription.inbox.ended.whenComplete(
                (closed, error) -> session.threads().onLoop(() -> close(subscription)));
    }

    boolean isAnyOpening() {
        return opening > 0;
    }

    boolean hasOpenBatch() {
        return !openBatches.isEmpty();
    }

    void route(Delivery event, boolean isItem) {
        KnownTopic topic = event.topic();
        if (event.kind() == Kind.RESET) {
            reset(event);
            return;
        }
        if (event.kind() == Kind.LAGGED) {
            all.stream().filter(one -> one.isActive).toList().forEach(one -> put(one, event, false));
            return;
        }
        if (event.kind() == Kind.SUBSCRIBED) {
            routes.add(topic);
            topic.isFallback = topic.routes.isEmpty();
        }
        for (Subscription subscription : topic.routes) {
            if (subscription.isActive) {
                put(subscription, event, isItem);
            } else if (isItem) {
                subscription.loadedBytes += event.bytes();
                checkSize(subscription);
            }
        }
        unfiltered.forEach(watcher -> put(watcher, event, isItem));
        if (topic.isFallback) {
            fallbacks.forEach(watcher -> put(watcher, event, isItem));
        } else if (isItem && topic.newest != null && isUnwanted(topic)) {
            topic.newest = null;
            topic.lacksValue = true;
        }
        if (event.kind() == Kind.UNSUBSCRIBED) {
            routes.remove(topic);
        }
    }

    private static boolean isUnwanted(KnownTopic topic) {
        for (Subscription subscription : topic.routes) {
            if (!subscription.isTooLarge) {
                return false;
            }
        }
        return true;
    }

    /** Does whatever has waited for the line or the answer that has just arrived. */
    void settle() {
        Deliveries deliveries = session.events.deliveries;
        if (isSuspended) {
            return;
        }
        while (!unsent.isEmpty() && (replaying == null || !deliveries.isReplaying())) {
            Subscription next = takeFirst(unsent);
            replaying = deliveries.isReplaying() ? next : null;
            send(next);
        }
        while (!due.isEmpty() && deliveries.isLive()) {
            begin(takeFirst(due));
        }
        if (deliveries.isWhole()) {
            if (owesCurrent && reloading.isEmpty()) {
                owesCurrent = false;
                all.stream().filter(watcher -> watcher.owesCurrent).toList().forEach(watcher -> {
                    watcher.owesCurrent = false;
                    put(watcher, CURRENT, false);
                });
            }
            endBatches();
        }
    }

    /** The batch that begins with a reset lasts until the current values are complete. */
    void endBatches() {
        openBatches.removeIf(subscription -> {
            boolean ends = subscription.isActive && (subscription.selector != null || reloading.isEmpty());
            if (ends) {
                subscription.endBatch();
            }
            return ends;
        });
    }

    /** The session has ended, and its selections with it. */
    void suspend() {
        isSuspended = true;
        fetching.clear();
        List.copyOf(unanswered.values()).forEach(answer -> answer.cancel(false));
        List.copyOf(closing).forEach(this::release);
        all.stream().filter(one -> one.selector != null).forEach(unsent::add);
    }

    /** Selects everything in the new session, ahead of the calls that have waited for it. */
    void restore() {
        reset(new Delivery(Kind.RESET, "session_renewed"));
        due.clear();
        unsent.forEach(one -> one.isRestoring = one.opened.isDone());
        var newestFirst = new ArrayList<>(all);
        Collections.reverse(newestFirst);
        newestFirst.stream().filter(unsent::remove).forEach(one -> session.outbox.addFirst(selection(one)));
        isSuspended = false;
        settle();
    }

    void end(QuorateException reason, boolean isFailure) {
        suspend();
        all.forEach(subscription -> end(subscription, reason, isFailure));
        routes.forgetTopics();
    }

    private static void end(Subscription subscription, QuorateException reason, boolean isFailure) {
        subscription.opened.completeExceptionally(reason);
        if (isFailure) {
            subscription.inbox.fail(reason);
        } else {
            subscription.inbox.close(null);
        }
    }

    private void reset(Delivery reset) {
        // A session without events is reset when it moves, which is no news.
        boolean isNews = hasBegun || wantsStart || !routes.topics().isEmpty();
        missedStart = wantsStart ? reset : null;
        lacksOlderValues = false;
        routes.forgetTopics();
        for (Subscription subscription : List.copyOf(all)) {
            subscription.loadedBytes = 0;
            if (subscription.isActive && subscription.selector != null) {
                subscription.isActive = false;
                reloading.add(subscription);
                due.add(subscription);
                put(subscription, reset, false);
            } else if (subscription.isActive && isNews) {
                subscription.owesCurrent = owesCurrent = true;
                put(subscription, reset, false);
            }
        }
    }

    private void begin(Subscription subscription) {
        if (missedStart != null) {
            put(subscription, missedStart, false);
        }
        missedStart = null;
        wantsStart = false;
        hasBegun = subscription.isActive = true;
        subscription.loadedBytes = 0;
        reloading.remove(subscription);
        for (KnownTopic topic : routes.matching(requireNonNull(subscription.selector))) {
            if (topic.isFallback) {
                topic.isFallback = false;
                var taken = new Delivery(Kind.UNSUBSCRIBED, topic, "subscription");
                fallbacks.forEach(watcher -> put(watcher, taken, false));
            }
            introduce(subscription, topic);
        }
        put(subscription, CURRENT, false);
        subscription.endBatch();
        if (!subscription.isTooLarge) {
            subscription.opened.complete(true);
        }
        unfiltered.forEach(watcher -> watcher.owesCurrent = owesCurrent = true);
    }

    private void introduce(Subscription subscription, KnownTopic topic) {
        put(subscription, new Delivery(Kind.SUBSCRIBED, topic, ""), true);
        if (topic.newest != null && topic.retainsValues) {
            put(subscription, topic.newest.asInitial(), true);
        }
    }

    private void put(Subscription subscription, Delivery event, boolean isCurrentValue) {
        if (subscription.isTooLarge) {
            return;
        }
        if (subscription.put(event, isCurrentValue)) {
            openBatches.add(subscription);
        }
        if (isCurrentValue || hasOpenBatch()) {
            checkSize(subscription);
        }
    }

    private void checkSize(Subscription subscription) {
        long limit = session.settings.bufferBytes();
        if (!subscription.isTooLarge && subscription.uncountedBytes() > limit) {
            subscription.isTooLarge = true;
            var error = Failures.of(
                    Failures.TOO_MANY,
                    "over " + limit + " bytes of current values are unread: select fewer topics, or raise bufferBytes");
            subscription.opened.completeExceptionally(error);
            subscription.inbox.close(error);
        }
    }

    private QuorateException timeout(long limitMs) {
        String cause = session.events.isHeldBack()
                ? ", because another feed of this client has too many unread events: read that feed, or close it"
                : "";
        return Failures.of(Failures.DEADLINE, "the current values have not arrived within " + limitMs + " ms" + cause);
    }

    private void fail(Subscription subscription, Throwable error) {
        subscription.opened.completeExceptionally(error);
        subscription.inbox.fail(error);
        close(subscription);
    }

    private void close(Subscription subscription) {
        if (!all.remove(subscription)) {
            return;
        }
        subscription.isClosed = true;
        subscription.isActive = false;
        subscription.opened.cancel(false);
        subscription.dropBatch();
        List.of(unfiltered, fallbacks, due, reloading, openBatches).forEach(some -> some.remove(subscription));
        if (subscription.selector != null) {
            closing.add(subscription);
            if (unsent.remove(subscription)
                    || fetching.remove(subscription)
                    || session.retries.cancel(subscription)
                    || session.end != null) {
                release(subscription);
            } else {
                deselect(subscription);
            }
        }
        settle();
    }

    private void send(Subscription subscription) {
        Selector selector = requireNonNull(subscription.selector);
        boolean mayLack = lacksOlderValues && !subscription.equals(replaying);
        var older = new OlderValues(session, mayLack ? routes.matching(selector) : List.of());
        if (!older.areNeeded()) {
            session.outbox.add(selection(subscription));
            return;
        }
        fetching.add(subscription);
        older.load(selector, null).whenComplete((loaded, error) -> {
            if (error != null && fetching.contains(subscription)) {
                fail(subscription, Failures.cause(error));
            } else if (fetching.remove(subscription)) {
                session.outbox.add(selection(subscription));
            }
        });
    }

    private void beginSoon(Subscription subscription) {
        if (!subscription.isClosed && !subscription.isActive) {
            due.add(subscription);
        }
    }

    private Outbox.Command selection(Subscription subscription) {
        Runnable done = () -> {
            subscription.isRestoring = false;
            beginSoon(subscription);
            session.retries.accepted(subscription);
        };
        return change(subscription, requireNonNull(subscription.selector).text, true, done, error -> {
            if (subscription.isRestoring
                    && !subscription.isClosed
                    && session.retries.defer(subscription, error, () -> send(subscription))) {
                // It continues without its topics, so that the program does not take their old values for current.
                beginSoon(subscription);
                return;
            }
            int code = Failures.code(error);
            if (subscription.equals(replaying)) {
                replaying = null;
            }
            if (code != Failures.FORGOTTEN && !subscription.isClosed) {
                unsent.add(subscription);
            }
            if (code == Failures.TOO_MANY) {
                String remedy = "; a selector set counts as one, and a second client has its own limit";
                fail(subscription, QuorateException.of(code, error.getMessage() + remedy, false, 0, null));
            } else if (code != Failures.STALE_ROLES) {
                fail(subscription, error);
            }
        });
    }

    private void deselect(Subscription subscription) {
        session.outbox.add(change(subscription, EVERY_TOPIC, false, () -> release(subscription), error -> {
            if (Failures.code(error) == Failures.STALE_ROLES) {
                deselect(subscription);
            } else {
                release(subscription);
            }
        }));
    }

    private Outbox.Command change(
            Subscription subscription, String selector, boolean selects, Runnable done, Consumer<Throwable> refused) {
        Deliveries deliveries = session.events.deliveries;
        var change = new Deliveries.Change(done);
        var answer = new CompletableFuture<Answer>();
        unanswered.put(change, answer);
        answer.whenComplete((accepted, error) -> {
            unanswered.remove(change);
            if (!answer.isCancelled()) {
                deliveries.decided(change, accepted);
                if (error != null) {
                    refused.accept(error);
                }
                settle();
            }
        });
        Line line =
                Json.line(Json.variant("select", "scope", subscription.scope, "selector", selector, "select", selects));
        return new Outbox.Command(line, Long.MAX_VALUE, false, answer, request -> deliveries.sent(change, request));
    }

    /** Passes the topics that only this subscription has matched, and that the session still has, to the fallback. */
    private void release(Subscription subscription) {
        closing.remove(subscription);
        for (KnownTopic topic : routes.remove(subscription, requireNonNull(subscription.selector))) {
            if (isSuspended) {
                return;
            }
            if (topic.lacksValue) {
                session.reload();
            } else if (topic.routes.isEmpty() && !topic.isFallback) {
                topic.isFallback = true;
                fallbacks.forEach(watcher -> introduce(watcher, topic));
            }
        }
    }

    private static Subscription takeFirst(Set<Subscription> some) {
        Subscription first = some.iterator().next();
        some.remove(first);
        return first;
    }
}
