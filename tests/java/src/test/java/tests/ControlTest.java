package tests;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import quorate.Client;
import quorate.Event;
import quorate.QuorateException;
import quorate.Requests;
import quorate.SessionControl;
import quorate.SessionEvent.Kind;
import quorate.SessionState;
import quorate.TopicType;
import quorate.Verdict;
import quorate.WriteOption;

class ControlTest extends ClusterCase {
    @Test
    void aListenerTellsOpenedReconnectedAndFailedOverApart() throws Exception {
        var events = new LinkedBlockingQueue<Kind>();
        var states = new LinkedBlockingQueue<SessionState>();
        open(admin()).sessions().watch("has Watched").join().listen(event -> events.add(event.kind()));
        try (var peer = new RawSession()) {
            for (int node : List.of(0, 0, 1)) {
                peer.moveTo(System.getenv("QUORATE_URLS").split(",", -1)[node]);
            }
        }
        until(() -> events.contains(Kind.CLOSED));
        assertEquals(List.of(Kind.OPENED, Kind.RECONNECTED, Kind.FAILED_OVER, Kind.CLOSED), List.copyOf(events));
        try (Client client = admin().onStateChange(states::add).connect()) {
            kill(client.node());
            assertEquals(List.of(SessionState.OPENED, SessionState.DISCONNECTED), List.of(next(states), next(states)));
            assertTrue(
                    Set.of(SessionState.FAILED_OVER, SessionState.RECONNECTED).contains(next(states)));
        }
        assertTrue(states.contains(SessionState.CLOSED));
    }

    @Test
    void overlappingChangesApplyInTheOrderOfTheirCalls() {
        var sessions = open(admin()).sessions();
        String id = open(admin().property("Turn", "")).sessionId();
        var invalid = sessions.byFilter("has (").close();
        var first = sessions.byFilter("has Turn").setProperties(Map.of("Turn", "first"));
        for (int number = 0; number < 5_000; number++) {
            sessions.byId(id).setProperties(Map.of("Turn", "later"));
        }
        sessions.byId(id).setProperties(Map.of("Turn", "last")).join();
        assertEquals(1, first.join());
        assertEquals(1, sessions.list("Turn is 'last'").join().size());
        failure(QuorateException.class, invalid);
    }

    @Test
    void closeWaitsForAChangeByFilter() {
        open(admin().property("Closing", "no"));
        Client control = open(admin());
        var changed = control.sessions().byFilter("has Closing").setProperties(Map.of("Closing", "yes"));
        control.close();
        assertEquals(1, changed.join());
    }

    @Test
    void sessionsAreChangedByIdAndByFilter() throws Exception {
        Client control = open(admin().property("Desk", "7"));
        Client other = open(admin().property("Desk", "7"));
        for (var chosen : List.of(
                control.sessions().byId(other.sessionId()), control.sessions().byFilter("Desk is '7'"))) {
            assertEquals(1, chosen.changeRoles(List.of(), List.of("TRADER")).join());
            assertEquals(1, chosen.setProperties(Map.of("value", "v")).join());
            assertEquals(1, chosen.setConflation(SessionControl.Conflation.OFF).join());
            var properties =
                    control.sessions().list("hasRoles ['TRADER']").join().get(0).properties();
            assertEquals(List.of("v", "off"), List.of(properties.get("value"), properties.get("$Conflation")));
            assertEquals(1, chosen.changeRoles(List.of("TRADER"), List.of()).join());
            assertEquals(1, chosen.removeProperties("value").join());
            assertEquals(
                    1, chosen.setConflation(SessionControl.Conflation.BY_TOPIC).join());
        }
        var events = new LinkedBlockingQueue<Event>();
        var feed = other.fallback().listen(events::add);
        control.add("pushed", TopicType.STRING).join();
        control.sessions().byId(feed.sessionId()).subscribe(">pushed").join();
        until(() -> events.contains(new Event.Subscribed("pushed", TopicType.STRING)));
        control.sessions().byId(feed.sessionId()).unsubscribe(">pushed").join();
        until(() -> events.contains(new Event.Unsubscribed("pushed", "control")));
        assertEquals(1, control.sessions().byId(other.sessionId()).close().join());
        assertEquals(
                221,
                failure(QuorateException.SessionEnded.class, other.closed()).code());
        assertEquals(
                221, failure(QuorateException.SessionEnded.class, feed.closed()).code());
    }

    @Test
    void handlersContinueAfterAFailover() throws Exception {
        rules("set authentication handlers [\"system\" \"staff\"]");
        opened.add(() -> rules("set authentication handlers []"));
        Client server = open(admin());
        server.handleAuthentication("staff", login -> switch (login.principal()) {
                    case "ann" ->
                        Verdict.allow("ADMINISTRATOR")
                                .withProperties(Map.of("Floor", "2"))
                                .validFor(Duration.ofHours(1));
                    case "bob" -> Verdict.deny("not today");
                    case "cyd" -> Verdict.abstain();
                    default -> Verdict.allowAs("only-for-tokens");
                })
                .join();
        server.requests()
                .handle("floor", request -> completedFuture(request.properties().get("Floor")), "Floor")
                .join();
        server.handleMissingTopics("lazy", missing -> server.set(missing.prefix(), "made", WriteOption.add())
                        .join())
                .join();
        kill(server.node());
        until(() -> admin().password("ann", "x")
                .connectAsync()
                .thenApply(opened::add)
                .exceptionally(error -> false)
                .join());
        Client ann = open(admin().password("ann", "x"));
        for (String name : List.of("bob", "cyd", "dan")) {
            failure(
                    QuorateException.LoginFailed.class,
                    admin().password(name, "x").connectAsync());
        }
        assertEquals("2", ann.requests().send("floor", 0).join().asString());
        assertEquals("made", next(values(ann, ">lazy/one")).asString());
        ann.requests().handleAddressed("ping", Requests.Request::path).join();
        assertEquals(
                "ping/x",
                server.requests()
                        .sendToAll("Floor is '2'", "ping/x", 0)
                        .join()
                        .get(ann.sessionId())
                        .join()
                        .asString());
        int before = server.sessions().list("$Principal is 'ann'").join().size();
        ann.reauthenticate("admin", System.getenv("QUORATE_PASSWORD"));
        assertEquals(
                before - 1, server.sessions().list("$Principal is 'ann'").join().size());
    }
}
