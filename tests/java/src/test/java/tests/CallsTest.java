package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import quorate.Client;
import quorate.Condition;
import quorate.Lock;
import quorate.QuorateException;
import quorate.ReadOption;
import quorate.SessionState;
import quorate.Step;
import quorate.Topic;
import quorate.TopicType;
import quorate.Value;
import quorate.Verdict;
import quorate.Version;
import quorate.WriteOption;

class CallsTest extends ClusterCase {
    private static Topic read(Client client, String path) {
        return client.get(path, ReadOption.linearizable()).join().orElseThrow();
    }

    @Test
    void aSetAddsItsTopicAndKeepsAnExistingOne() {
        Client client = open(admin());
        failure(QuorateException.NoSuchTopic.class, client.set("adding/new", 1, WriteOption.existing()));
        failure(
                QuorateException.ConditionFailed.class,
                client.set("adding/new", 1, Condition.version(new Version(1, 0))));
        client.set("adding/new", 1, Condition.missing()).join();
        assertEquals(Value.of(1), read(client, "adding/new").value());

        var properties = Map.of("CONFLATION", "off");
        client.set("adding/own", 0.5, WriteOption.add(properties)).join();
        client.set("adding/own", 2).join();
        client.set("adding/own", 3, WriteOption.add()).join();
        client.transact(List.of(Step.set("adding/own", Value.json("4")))).join();
        Topic own = read(client, "adding/own");
        assertEquals(
                List.of(TopicType.DOUBLE, 4L),
                List.of(own.value().type(), own.value().asLong()));
        assertEquals(properties, own.properties());
        assertEquals(
                List.of(Map.of(), properties),
                client.fetch("?adding/").join().stream().map(Topic::properties).toList());

        failure(QuorateException.TopicMismatch.class, client.set("adding/new", 2, WriteOption.add(properties)));
        String text = failure(QuorateException.TopicMismatch.class, client.set("adding/new", "two"))
                .getMessage();
        assertTrue(text.contains("adding/new") && text.contains("int64") && text.contains("string"), text);
    }

    @Test
    void aPatchAppliesWhollyAndOnce() {
        Client client = open(admin());
        Version first = client.set("patched", Value.json("{\"odds\":2.10,\"bets\":[]}"))
                .join()
                .orElseThrow();
        var append = List.of(Map.of("op", "add", "path", "/bets/-", "value", Value.of("ann")));
        WriteOption key = WriteOption.idempotencyKey("patch-1");
        assertEquals(
                client.patch("patched", append, key).join(),
                client.patch("patched", append, key).join());
        failure(QuorateException.ConditionFailed.class, client.patch("patched", append, Condition.version(first)));
        failure(
                QuorateException.class,
                client.patch(
                        "patched", "[{\"op\":\"remove\",\"path\":\"/bets\"},{\"op\":\"remove\",\"path\":\"/no\"}]"));
        assertEquals(Optional.empty(), client.patch("patched", List.of()).join());
        assertEquals(
                Value.json("{\"odds\":2.10,\"bets\":[\"ann\"]}").as(Map.class),
                read(client, "patched").value().as(Map.class));
        failure(QuorateException.NoSuchTopic.class, client.patch("unpatched", append));
    }

    @Test
    @SuppressWarnings("NullAway")
    void aMistakeThrowsBeforeAnythingIsSent() {
        Client client = open(admin());
        for (Executable call : List.<Executable>of(
                () -> client.set("mistake", 1, (Condition) null),
                () -> client.set("mistake", 1, (WriteOption[]) null),
                () -> client.set("mistake", 1, Condition.held(null)),
                () -> client.set("mistake", 1, Condition.version(null)),
                () -> client.set("mistake", 1, Condition.missing().or(null)),
                () -> client.set("mistake", 1, WriteOption.idempotencyKey(null)),
                () -> client.set("mistake", null),
                () -> client.set(null, 1),
                () -> client.remove(null),
                () -> Step.check("mistake", null),
                () -> Step.done(null),
                () -> client.requests().sendToAll(null, "mistake", 1),
                () -> client.sessions().byId(client.sessionId()).unsubscribe(null))) {
            assertTrue(
                    assertThrows(NullPointerException.class, call).getMessage().contains("is null"));
        }
        for (Executable call : List.<Executable>of(
                () -> client.set("mistake", WriteOption.add()),
                () -> client.set("mistake", 1, WriteOption.add(), WriteOption.existing()),
                () -> client.set("mistake", 1, WriteOption.headers(Map.of())),
                () -> client.transact(List.of(Step.set("mistake", 1)), Condition.missing()),
                () -> client.transact(List.of(Step.set("mistake", List.of(Double.NaN)))),
                () -> Step.set("mistake", 1, WriteOption.idempotencyKey("key")),
                () -> client.patch("mistake", Map.of("op", "remove", "path", "/a")),
                () -> client.patch("mistake", List.of(), WriteOption.add()),
                () -> client.setWill("mistake", 1, Duration.ofSeconds(-1)))) {
            assertThrows(IllegalArgumentException.class, call);
        }
        assertTrue(client.get("mistake").join().isEmpty());
    }

    @Test
    void onlyTheLastWillIsPublished() throws Exception {
        Client control = open(admin());
        control.set("will", "online").join();
        var states = values(control, ">will");
        assertEquals("online", next(states).asString());

        Client cleared = open(admin());
        cleared.setWill("will", "cleared", Duration.ZERO);
        cleared.clearWill().join();
        control.sessions().byId(cleared.sessionId()).close().join();

        Client closed = open(admin());
        closed.setWill("will", "closed", Duration.ZERO).join();
        closed.close();

        Client lost = open(admin());
        lost.setWill("will", "replaced", Duration.ZERO);
        lost.setWill("will", "offline", Duration.ZERO).join();
        control.sessions().byId(lost.sessionId()).close().join();
        assertEquals("offline", next(states).asString());
    }

    @Test
    void aRenewedSessionHasTheLastWill() throws Exception {
        Client control = open(admin());
        control.set("renewed/will", "online").join();
        rules("set authentication handlers [\"system\" \"wills\"]");
        opened.add(() -> rules("set authentication handlers []"));
        var isFirst = new AtomicBoolean(true);
        Verdict allowed = Verdict.allow("TOPIC_CONTROL");
        control.handleAuthentication(
                        "wills", login -> isFirst.getAndSet(false) ? allowed.validFor(Duration.ofSeconds(8)) : allowed)
                .join();
        var changes = new LinkedBlockingQueue<SessionState>();
        Client client = open(admin().password("device", "x").onStateChange(changes::add));
        for (String value : List.of("offline", "replaced", "offline")) {
            client.setWill("renewed/will", value, Duration.ZERO).join();
        }
        until(() -> changes.contains(SessionState.RENEWED));
        until(() -> read(control, "renewed/will").value().asString().equals("offline"));
        client.set("renewed/will", "back").join();
        assertEquals("back", read(client, "renewed/will").value().asString());
        control.sessions().byId(client.sessionId()).close().join();
        until(() -> read(control, "renewed/will").value().asString().equals("offline"));
    }

    @Test
    void anExclusiveWriterEndsWithItsConnection() throws Exception {
        Client client = open(admin());
        String session = client.sessionId();
        Lock writer = client.exclusiveWriter("exclusive").join();
        failure(QuorateException.WriterConflict.class, open(admin()).set("exclusive/a", 1));
        kill(client.node());
        until(writer::isLost);
        client.get("exclusive").join();
        assertEquals(session, client.sessionId());
    }

    @Test
    void propertiesAreReadByIdAndByFilter() {
        Client control = open(admin().property("Floor", "9"));
        String first = open(admin().property("Floor", "9")).sessionId();
        String second = open(admin().property("Floor", "9")).sessionId();
        var sessions = control.sessions();
        sessions.byId(first).setProperties(Map.of("Tier", "gold")).join();

        var found =
                sessions.byId(first, second, "7fffffffffffffff").getProperties().join();
        assertEquals(Set.of(first, second), found.keySet());
        assertEquals("gold", found.get(first).get("Tier"));
        assertEquals("admin", found.get(first).get("$Principal"));
        assertNull(found.get(second).get("Tier"));
        assertEquals(found, sessions.byFilter("Floor is '9'").getProperties().join());
        failure(IllegalArgumentException.class, sessions.byId("' or all").getProperties());
    }
}
