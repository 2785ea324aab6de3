package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import quorate.Client;
import quorate.Quorate;
import quorate.QuorateException;
import quorate.SessionState;
import quorate.TopicType;
import quorate.Verdict;
import quorate.protocol.Json;

class InterruptionsTest extends ClusterCase {
    @Test
    void anExpiredClientTakesNewCredentials() throws Exception {
        rules("set authentication handlers [\"system\" \"brief\"]");
        opened.add(() -> rules("set authentication handlers []"));
        open(admin())
                .handleAuthentication("brief", login -> Verdict.allowAs("ann").validFor(Duration.ofSeconds(5)))
                .join();
        var tokens = new ArrayDeque<>(List.of("the only token"));
        var states = new LinkedBlockingQueue<SessionState>();
        Client client = open(admin().token(tokens::remove).onStateChange(state -> {
            states.add(state);
            throw new AssertionError("a listener that fails still gets the later states");
        }));
        until(() -> states.contains(SessionState.EXPIRED));
        client.reauthenticate("admin", System.getenv("QUORATE_PASSWORD"));
        assertEquals("admin", client.sessions().own().join().principal());
    }

    @Test
    void aHandlerRenewsItsOwnToken() throws Exception {
        rules("set authentication handlers [\"system\" \"own\"]");
        opened.add(() -> rules("set authentication handlers []"));
        Verdict verdict = Verdict.allowAs("service", "ADMINISTRATOR");
        Client client;
        try (Client first = admin().connect()) {
            first.handleAuthentication("own", login -> verdict.validFor(Duration.ofSeconds(12)))
                    .join();
            client = open(admin().token(() -> "token").renewSession(false));
            client.handleAuthentication("own", login -> verdict.withProperties(Map.of("Renewed", "yes")))
                    .join();
        }
        until(() -> client.sessions().own().join().properties().containsKey("Renewed"));
    }

    @Test
    void loginsWaitForAHandlerThatIsAway() throws Exception {
        rules("set authentication handlers [\"system\" \"away\"]");
        opened.add(() -> rules("set authentication handlers []"));
        Client server = open(admin());
        var handler = server.handleAuthentication(
                        "away", login -> Verdict.allowAs("ann", "ADMINISTRATOR").validFor(Duration.ofSeconds(8)))
                .join();
        var tokens = new AtomicInteger();
        var states = new LinkedBlockingQueue<SessionState>();
        Client expiring =
                open(admin().token(() -> "token" + tokens.incrementAndGet()).onStateChange(states::add));
        handler.close();
        until(() -> states.contains(SessionState.EXPIRED));
        assertTrue(tokens.get() > 2);
        var connecting = admin().token("first").connectAsync();
        Client changing = open(admin());
        var change = CompletableFuture.runAsync(() -> changing.reauthenticate(() -> "other"));
        Thread.sleep(1_000);
        server.handleAuthentication("away", login -> Verdict.allowAs("ann", "ADMINISTRATOR"))
                .join();
        opened.add(connecting.join());
        change.join();
        for (Client client : List.of(expiring, connecting.join(), changing)) {
            assertEquals("ann", client.sessions().own().join().principal());
        }
    }

    @Test
    void aRemovalThatACloseCutsShortSaysSo() {
        Client client = open(admin());
        IntStream.range(0, 4_000)
                .mapToObj(number -> client.add("many/" + number, TopicType.INT64))
                .toList()
                .forEach(CompletableFuture::join);
        var removal = client.remove("?many/");
        client.close();
        long left = open(admin()).remove("?many/").join();
        assertTrue(
                left == 0
                        ? removal.join() == 4_000
                        : failure(QuorateException.class, removal).isOutcomeUnknown());
    }

    @Test
    void aCloseWithoutAConnectionStillSaysGoodbye() throws Exception {
        var node = new FakeNode(false);
        opened.add(node::stop);
        var welcome = Json.variant("welcome", "session", "7", "secret", "s", "limits", Map.of("beat_ms", 500));
        var connecting = Quorate.builder().addresses(node.url()).connectAsync();
        var first = next(node.arrivals);
        next(FakeNode.lines(first));
        node.say(first, welcome);
        Client client = connecting.join();
        node.say(first, Json.variant("close", "code", 505));
        var second = next(node.arrivals);
        next(FakeNode.lines(second));
        var closing = CompletableFuture.runAsync(client::close);
        Thread.sleep(100);
        node.say(second, welcome);
        closing.join();
        assertTrue(next(FakeNode.lines(second)).has("goodbye"));
    }
}
