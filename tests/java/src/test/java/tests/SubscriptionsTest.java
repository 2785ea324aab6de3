package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.core.type.TypeReference;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntFunction;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import quorate.Client;
import quorate.Event;
import quorate.Feed;
import quorate.QuorateException;
import quorate.SessionState;
import quorate.Step;
import quorate.TopicType;
import quorate.Value;
import quorate.Verdict;
import quorate.Version;

class SubscriptionsTest extends ClusterCase {
    private static final int ROWS = 1_000;

    @Test
    void aThousandSubscriptionsShareOneSocketAndFailOver() throws Exception {
        Client writer = open(admin());
        all(ROWS, row -> writer.set("rows/" + row, 0));
        Client client = open(admin().property("Part", "screen"));
        long sockets = socketsToNodes();
        int threads = clientThreads().size();
        var rows = Stream.generate(LinkedBlockingQueue<String>::new).limit(ROWS).toList();
        all(ROWS, row -> client.subscribe(">rows/" + row, event -> rows.get(row).add(brief(event))));
        assertTrue(clientThreads().size() <= threads + 10, clientThreads()::toString);
        assertTrue(socketsToNodes() <= sockets);
        assertEquals(1, writer.sessions().list("Part is 'screen'").join().size());

        kill(client.node());
        all(ROWS, row -> writer.set("rows/" + row, 1));
        for (int row = 0; row < ROWS; row++) {
            expect(rows.get(row), "+rows/" + row, "rows/" + row + "=0", "current", "rows/" + row + "=1");
        }
    }

    @Test
    void subscriptionsThatOpenDuringAFailoverBeginOnce() throws Exception {
        Client client = open(admin());
        all(ROWS, row -> client.set("moving/" + row, 0));
        var rows = Stream.generate(LinkedBlockingQueue<String>::new).limit(ROWS).toList();
        var node = ProcessHandle.of(pid(client.node())).orElseThrow();
        all(
                ROWS,
                row -> client.subscribe(">moving/" + row, event -> {
                    if (row == 0) {
                        node.destroyForcibly();
                    }
                    rows.get(row).add(brief(event));
                }));
        all(ROWS, row -> client.set("moving/" + row, 1));
        for (int row = 0; row < ROWS; row++) {
            expect(rows.get(row), "+moving/" + row, "moving/" + row + "=0", "current", "moving/" + row + "=1");
        }
    }

    @Test
    void aRenewalRestoresAllSubscriptionsExceptARefusedOne() throws Exception {
        rules(
                """
                set authentication handlers ["system" "shifts"]
                set "DAY" default path permissions [SELECT_TOPIC READ_TOPIC]
                set "NIGHT" default path permissions [SELECT_TOPIC READ_TOPIC]
                set "NIGHT" path "safe" permissions []
                set "CLIENT" path "safe" permissions []""");
        opened.add(() -> rules("set authentication handlers []"));
        Client writer = open(admin());
        all(ROWS, row -> writer.set("shift/" + row, 0));
        var logins = new AtomicInteger();
        writer.handleAuthentication(
                        "shifts",
                        login -> logins.incrementAndGet() == 1
                                ? Verdict.allow("DAY").validFor(Duration.ofSeconds(15))
                                : Verdict.allow("NIGHT"))
                .join();
        var states = new LinkedBlockingQueue<SessionState>();
        Client client = open(admin().password("eve", "x").onStateChange(states::add));
        var safe = client.subscribe(">safe", event -> {}).join();
        var rows = Stream.generate(LinkedBlockingQueue<String>::new).limit(ROWS).toList();
        all(
                ROWS,
                row -> client.subscribe(">shift/" + row, event -> rows.get(row).add(brief(event))));
        var batches = batches(client.batches());
        assertEquals(2 * ROWS + 1, next(batches).size());

        until(() -> states.contains(SessionState.RENEWED));
        assertEquals(2 * ROWS + 2, next(batches).size());
        failure(QuorateException.PermissionDenied.class, safe.closed());
        all(ROWS, row -> writer.set("shift/" + row, 1));
        for (int row = 0; row < ROWS; row++) {
            String path = "shift/" + row;
            expect(rows.get(row), "+" + path, path + "=0", "current", "reset");
            expect(rows.get(row), "+" + path, path + "=0", "current", path + "=1");
        }
    }

    @Test
    void aRenewalWaitsForTheRoleThatAControlClientGrants() throws Exception {
        rules(
                """
                set authentication handlers ["system" "desks"]
                set "CLIENT" path "book" permissions []
                set "ADMINISTRATOR" path "book" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC SEND_TO_MESSAGE_HANDLER]
                set "ADMINISTRATOR" path "book/open" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
                set "SEATED" path "book/open" permissions [SELECT_TOPIC]""");
        opened.add(() -> rules("set authentication handlers []"));
        Client control = open(admin());
        int count = 100;
        all(count, row -> control.set("book/" + row, row));
        control.set("book/open", 7).join();
        control.set("book/state", "here").join();
        var logins = new AtomicInteger();
        control.handleAuthentication(
                        "desks",
                        login -> logins.incrementAndGet() == 1
                                ? Verdict.allow("ADMINISTRATOR").validFor(Duration.ofSeconds(15))
                                : Verdict.allow("SEATED"))
                .join();
        Client desk = open(admin().password("eve", "x"));
        var shown = new ConcurrentHashMap<String, Long>();
        var feeds = all(
                count,
                row -> desk.subscribe(
                        ">book/" + row,
                        Long.class,
                        (path, previous, value) -> shown.compute(path, (same, former) -> value)));
        desk.requests().handle("book/echo", request -> request.value()).join();
        var deputy =
                desk.handleAuthentication("deputy", login -> Verdict.abstain()).join();
        desk.setWill("book/state", "gone", Duration.ofMinutes(1)).join();
        until(() -> shown.size() == count);

        until(shown::isEmpty);
        // By now, everything has been refused at least once.
        Thread.sleep(1_000);
        feeds.get(0).close();
        var readLater = values(desk, ">book/open");
        var session = control.sessions().byId(desk.sessionId());
        session.changeRoles(List.of(), List.of("ADMINISTRATOR")).join();
        assertEquals(7, next(readLater).asLong());
        until(() -> shown.size() == count - 1);
        assertEquals(9, shown.get("book/9"));
        assertFalse(deputy.closed().isDone());
        until(() -> control.requests()
                .send("book/echo", 1)
                .handle((answer, error) -> error == null)
                .join());

        // The end of the first session has published its will.
        control.set("book/state", "here").join();
        var state = values(control, ">book/state");
        session.close().join();
        assertEquals(List.of(Value.of("here"), Value.of("gone")), List.of(next(state), next(state)));
        until(shown::isEmpty);
    }

    @Test
    void aSubscriptionAfterAReplayGetsTheValuesFromBeforeIt() throws Exception {
        Client writer = open(admin());
        writer.set("older/quiet", 7).join();
        writer.add("older/unset", TopicType.INT64).join();
        Version start = writer.set("older/busy", 1).join().orElseThrow();
        writer.set("older/busy", 2).join();
        Client client = open(admin().startFrom(start));
        var replayed = values(client, "?older/");
        assertEquals(2, next(replayed).asLong());
        var later = events(client.subscribe("#older/quiet////older/unset").join());
        writer.set("older/quiet", 8).join();
        var expected = List.of("+older/quiet", "older/quiet=7", "+older/unset", "current", "older/quiet=8");
        until(() -> later.contains("older/quiet=8"));
        assertEquals(Set.copyOf(expected), Set.copyOf(later));
        assertEquals(8, next(replayed).asLong());
    }

    @Test
    void overlappingSubscriptionsAreIndependent() throws Exception {
        Client client = open(admin());
        client.set("both/a", 1).join();
        client.add("both/b", TopicType.INT64, Map.of("DONT_RETAIN_VALUE", "true"))
                .join();
        var wide = client.subscribe("?both/").join();
        var ofWide = events(wide);
        client.set("both/a", 2).join();
        client.set("both/b", 2).join();
        client.publish("both/a", 9).join();
        expect(ofWide, "+both/a", "both/a=1", "+both/b", "current", "both/a=2", "both/b=2", "both/a=9");
        var narrow = client.subscribe("#both/a////both/b").join();
        var ofNarrow = events(narrow);
        wide.close();
        client.set("both/a", 3).join();
        expect(ofNarrow, "+both/a", "both/a=2", "+both/b", "current", "both/a=3");
        assertTrue(ofWide.isEmpty());

        narrow.close();
        var again = events(client.subscribe("both/a").join());
        client.remove("?both/").join();
        expect(again, "+both/a", "both/a=3", "current", "-both/a");
    }

    @Test
    void closedSubscriptionsLeaveTheirPlacesToOthers() throws Exception {
        Client client = open(admin());
        for (int round = 0; round < 3; round++) {
            String branch = ">scroll/" + round + "/";
            all(ROWS, row -> client.subscribe(branch + row)).forEach(Feed::close);
            for (int row = 0; row < 100; row++) {
                var opening = client.subscribe(branch + row);
                if (!opening.cancel(false)) {
                    opening.join().close();
                }
            }
        }
        var feeds = all(1_024, row -> client.subscribe(">scroll/" + row));
        assertTrue(failure(QuorateException.LimitReached.class, client.subscribe(">scroll/more"))
                .getMessage()
                .contains("a second client"));
        feeds.get(0).close();
        client.subscribe(">scroll/more").join();
        assertFalse(feeds.get(1).closed().isDone());
    }

    @Test
    void aTransactionAcrossSubscriptionsIsOneBatch() throws Exception {
        Client client = open(admin());
        all(3, leg -> client.set("legs/" + leg, 0));
        all(2, leg -> client.subscribe(">legs/" + leg));
        client.subscribe("?legs/0").join();
        var batches = batches(client.batches());
        var events = events(client.events());
        client.transact(IntStream.range(0, 3)
                .mapToObj(leg -> Step.set("legs/" + leg, 1))
                .toList());
        assertEquals(List.of("+legs/0", "legs/0=0", "+legs/1", "legs/1=0", "current"), next(batches));
        assertEquals(List.of("legs/0=1", "legs/1=1"), next(batches));
        expect(events, "+legs/0", "legs/0=0", "+legs/1", "legs/1=0", "current", "legs/0=1", "legs/1=1");
    }

    @Test
    void theFallbackHasTheTopicsThatNoSubscriptionMatches() throws Exception {
        Client client = open(admin());
        all(2, desk -> client.set("desk/" + desk, 0));
        var fallback = events(client.fallback());
        client.subscribe(">desk/0").join().close();
        open(admin()).sessions().byId(client.sessionId()).subscribe(">desk/1").join();
        expect(fallback, "current", "+desk/1", "desk/1=0");
        var own = client.subscribe("?desk/").join();
        client.set("desk/1", 1).join();
        expect(events(own), "+desk/0", "desk/0=0", "+desk/1", "desk/1=0", "current", "desk/1=1");
        own.close();
        expect(fallback, "-desk/1", "+desk/1", "desk/1=1");
    }

    @Test
    void aTypedListenerGetsThePreviousValue() throws Exception {
        Client client = open(admin());
        client.add("typed", TopicType.JSON, Map.of("CONFLATION", "off")).join();
        client.set("typed", List.of(1)).join();
        var calls = new LinkedBlockingQueue<String>();
        client.subscribe(
                        "typed",
                        new TypeReference<List<Long>>() {},
                        (path, previous, value) -> calls.add(path + " " + previous + " " + value))
                .join();
        var events = new LinkedBlockingQueue<Event>();
        client.subscribe("typed", events::add).join();
        assertEquals(
                Map.of("CONFLATION", "off"),
                assertInstanceOf(Event.Subscribed.class, next(events)).properties());
        client.set("typed", Map.of("a", "misfit"));
        client.publish("typed", List.of(7));
        client.set("typed", List.of(2));
        client.remove("typed");
        expect(calls, "typed null [1]", "typed [1] [7]", "typed [1] [2]", "typed [2] null");
    }

    @Test
    void aReplayContinuesExactlyThroughAFailover() throws Exception {
        Client writer = open(admin());
        String padding = "x".repeat(10_000);
        int count = 1_200;
        writer.set("unchanged", 1).join();
        Version start = writer.set("past/a", "before").join().orElseThrow();
        all(count, number -> writer.set("past/a", number + padding));
        writer.remove("past/a").join();
        writer.set("past/a", 5).join();
        writer.set("past/b", 6).join();

        Client client = open(admin().startFrom(start).timeout(Duration.ofMinutes(2)));
        var feed = client.subscribe("?past/").join();
        String first = client.node();
        kill(first);
        until(() -> !client.node().equals(first));
        var later = client.subscribe("unchanged");
        var events = new LinkedBlockingQueue<Event>();
        feed.listen(events::add);
        var replayed = new ArrayList<Event>();
        do {
            replayed.add(next(events));
        } while (!brief(replayed.get(replayed.size() - 1)).equals("past/b=6"));
        var expected = new ArrayList<>(List.of("+past/a"));
        IntStream.range(0, count).forEach(number -> expected.add("past/a=\"" + number + "\""));
        expected.addAll(List.of("-past/a", "+past/a", "past/a=5", "+past/b", "past/b=6"));
        assertTrue(replayed.remove(new Event.Current()));
        assertEquals(
                expected,
                replayed.stream()
                        .map(event -> brief(event).replace(padding, ""))
                        .toList());
        expect(events(later.join()), "+unchanged", "unchanged=1", "current");

        var update = assertInstanceOf(Event.Update.class, replayed.get(count + 3));
        assertNotEquals(update.version().toString(), update.position());
        var rest = values(open(admin().startFrom(update.position())), "?past/");
        assertEquals(6, next(rest).asLong());
        assertThrows(IllegalArgumentException.class, () -> admin().startFrom("yesterday"));
    }

    /** Makes calls without waiting, and returns their results. */
    static <T> List<T> all(int count, IntFunction<CompletableFuture<T>> call) {
        return IntStream.range(0, count).mapToObj(call).toList().stream()
                .map(CompletableFuture::join)
                .toList();
    }

    private static long socketsToNodes() throws IOException {
        var ports = Stream.of(System.getenv("QUORATE_URLS").split(",", -1))
                .map(url -> ":%04X".formatted(URI.create(url).getPort()))
                .toList();
        long established = 0;
        for (String table : List.of("/proc/net/tcp", "/proc/net/tcp6")) {
            if (Files.exists(Path.of(table))) {
                established += Files.readAllLines(Path.of(table)).stream()
                        .map(line -> line.strip().split(" +", -1))
                        .filter(fields ->
                                fields[3].equals("01") && ports.stream().anyMatch(fields[2]::endsWith))
                        .count();
            }
        }
        assertTrue(established > 0);
        return established;
    }

    private static BlockingQueue<String> events(Feed<Event> feed) {
        var events = new LinkedBlockingQueue<String>();
        feed.listen(event -> events.add(brief(event)));
        return events;
    }

    private static BlockingQueue<List<String>> batches(Feed<List<Event>> feed) {
        var batches = new LinkedBlockingQueue<List<String>>();
        feed.listen(batch ->
                batches.add(batch.stream().map(SubscriptionsTest::brief).toList()));
        return batches;
    }

    private static void expect(BlockingQueue<String> events, String... expected) throws InterruptedException {
        for (String event : expected) {
            assertEquals(event, next(events));
        }
    }

    private static String brief(Event event) {
        if (event instanceof Event.Update update) {
            return update.path() + "=" + update.value();
        }
        if (event instanceof Event.Subscribed begun) {
            return "+" + begun.path();
        }
        if (event instanceof Event.Unsubscribed ended) {
            return "-" + ended.path();
        }
        return event instanceof Event.Current ? "current" : event instanceof Event.Reset ? "reset" : event.toString();
    }
}
