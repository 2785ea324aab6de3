package quorate;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Identity;
import quorate.protocol.Inbox;
import quorate.protocol.Json;
import quorate.protocol.Login;
import quorate.protocol.Session;
import quorate.protocol.Settings;

/** A client's own session and the sessions of its subscriptions, which end with it. */
final class SessionGroup {
    final Settings settings;
    final Login main;

    private final Set<Login> subscriptions = ConcurrentHashMap.newKeySet();
    private final CompletableFuture<?> stopped;
    private CompletableFuture<?> reported = completedFuture(true);

    SessionGroup(Settings settings, Identity identity, Consumer<SessionState> listener) {
        this.settings = settings;
        var session = new Session(settings, null);
        main = new Login(session, identity);
        session.observers.add(state ->
                reported = reported.thenRunAsync(() -> Feed.guarded(listener, state), settings.threads()::onWorker));
        stopped = session.ended
                .handle((closed, error) -> closeSubscriptions(error))
                .thenCompose(all -> all)
                .thenRun(() -> settings.threads().onLoop(settings.threads()::stop));
    }

    /**
     * Blocks until the initial values have arrived. A node slows a session down as a whole, so each subscription has
     * one.
     */
    Channel subscribe(String selector, Inbox inbox) {
        var session = new Session(settings, inbox);
        var login = new Login(session, main.identity());
        subscriptions.add(login);
        session.ended.whenComplete((closed, error) -> subscriptions.remove(login));
        if (main.channel.session.ended.isDone()) {
            main.channel.session.ended.whenComplete((closed, error) -> closeSubscriptions(error));
        }
        try {
            login.open();
            // The client may have reauthenticated meanwhile.
            synchronized (this) {
                login.change(main.identity());
            }
            var selection = Json.variant("select", "scope", "", "selector", selector, "select", true);
            Failures.await(login.channel.register(selection, error -> session.close((QuorateException) error)));
            Failures.await(login.channel.limited(inbox.current));
            return login.channel;
        } catch (RuntimeException error) {
            session.close(null);
            throw error;
        }
    }

    /** A subscription that cannot follow ends, so that it does not continue as the former user. */
    synchronized void reauthenticate(Identity identity) {
        main.change(identity);
        for (Login login : subscriptions) {
            try {
                login.change(identity);
            } catch (QuorateException error) {
                login.channel.session.close(error);
            }
        }
    }

    Set<String> sessionIds() {
        return Stream.concat(Stream.of(main), subscriptions.stream())
                .map(login -> login.channel.session.id())
                .collect(Collectors.toSet());
    }

    void close() {
        main.channel.controls.sent().join();
        main.channel.session.close(null);
        stopped.join();
        try {
            settings.threads().awaitEnd();
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private CompletableFuture<?> closeSubscriptions(@Nullable Throwable error) {
        return CompletableFuture.allOf(subscriptions.stream()
                .map(login -> login.channel.session.close((QuorateException) error))
                .toArray(CompletableFuture<?>[]::new));
    }
}
