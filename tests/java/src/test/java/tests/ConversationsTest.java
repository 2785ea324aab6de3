package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.java_websocket.WebSocket;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import quorate.QuorateException;
import quorate.protocol.Addresses;
import quorate.protocol.Answer;
import quorate.protocol.Delivery;
import quorate.protocol.Identity;
import quorate.protocol.Inbox;
import quorate.protocol.Json;
import quorate.protocol.Login;
import quorate.protocol.Position;
import quorate.protocol.Selector;
import quorate.protocol.Session;
import quorate.protocol.Settings;
import quorate.protocol.Subscription;
import quorate.protocol.Threads;

/** The conversations of {@code docs/reference/protocol.md}, §11. */
class ConversationsTest extends ClusterCase {
    /** A WebSocket has one stream. */
    private static final Set<String> LEFT_OUT =
            Set.of("bulk-before-its-announcement", "initial-values-complete-in-order", "value-before-its-topic");

    private final Map<String, FakeNode> nodes = new TreeMap<>();
    private final Map<String, WebSocket> peers = new HashMap<>();
    private final Queue<CompletableFuture<Answer>> answers = new ArrayDeque<>();
    private final BlockingQueue<Delivery> events = new LinkedBlockingQueue<>();
    private final Set<String> introduced = new HashSet<>();
    private Login login;

    static Stream<Path> files() {
        return Stream.of(ROOT.resolve("tests/fixtures/protocol/conversations")
                        .toFile()
                        .listFiles())
                .filter(file -> !LEFT_OUT.contains(file.getName().replace(".txt", "")))
                .map(file -> file.toPath());
    }

    @ParameterizedTest
    @MethodSource("files")
    void converse(Path file) throws Exception {
        String text = Files.readString(file);
        List.of("n1", "n2").forEach(name -> nodes.put(name, new FakeNode(text.contains("connects quickly"))));
        var threads = new Threads(null);
        var settings = new Settings(
                threads,
                new Addresses(List.of(Addresses.parse(nodes.get("n1").url()))),
                Map.of(),
                Map.of(),
                Duration.ofSeconds(60),
                1 << 20,
                false,
                new ObjectMapper());
        Position start = text.contains("program connects from=0") ? Position.parse("0.0") : null;
        login = new Login(new Session(settings, start), Identity.anonymous());
        watch(login.channel.session);
        opened.addAll(List.of(threads::stop, nodes.get("n1")::stop, nodes.get("n2")::stop));
        for (String line : text.lines()
                .filter(line -> !line.isEmpty() && !line.startsWith("#"))
                .toList()) {
            List<String> words = List.of(line.split(" +", -1));
            if (words.get(0).equals("program")) {
                act(words.get(1), words.subList(2, words.size()));
            } else if (words.get(1).equals("<")) {
                expect(words.get(0), words.subList(2, words.size()), file + ": " + line);
            } else if (words.get(2).equals("cut")) {
                peers.get(words.get(0)).closeConnection(1006, "");
            } else if (!words.get(2).equals("bulk")) {
                nodes.get(words.get(0))
                        .say(peers.get(words.get(0)), lineOf(words.get(0), words.subList(2, words.size())));
            }
        }
    }

    private void watch(Session session) throws InterruptedException {
        var watcher = new Subscription(session, null, false);
        watcher.inbox.request(Long.MAX_VALUE);
        watcher.inbox.start(new Inbox.Receiver<>() {
            @Override
            public void accept(List<Delivery> some) {
                events.addAll(some);
            }

            @Override
            public void end(Throwable failure) {}
        });
        session.subscriptions.watch(watcher, false);
        assertEquals(Delivery.Kind.CURRENT, next(events).kind());
    }

    private void act(String verb, List<String> words) throws Exception {
        switch (verb) {
            case "connects" -> login.channel.threads.onWorker(login::open);
            case "subscribes" ->
                login.channel.session.subscriptions.select(
                        new Subscription(login.channel.session, new Selector(words.get(0)), false));
            case "updates" -> answers.add(login.channel.write(Map.of("update", words), Duration.ofSeconds(60)));
            case "has" ->
                IntStream.range(0, Integer.parseInt(words.get(0)))
                        .forEach(number -> answers.remove().join());
            case "ends" ->
                assertTrue(failure(QuorateException.class, login.channel.session.ended)
                        .getMessage()
                        .contains(words.get(0)));
            default -> {
                for (String word : words) {
                    if (word.startsWith("+") && !introduced.add(word)) {
                        // The events of the session do not introduce a topic again for a second subscription.
                        continue;
                    }
                    Delivery event = next(events);
                    if (event.kind() == Delivery.Kind.RESET) {
                        introduced.clear();
                    }
                    String value = event.text().replace("\"", "") + "@"
                            + event.position().entry();
                    assertEquals(
                            word,
                            switch (event.kind()) {
                                case SUBSCRIBED -> "+" + event.topic().path;
                                case INITIAL_VALUE -> event.topic().path + ":" + value;
                                case VALUE -> event.topic().path + "=" + value;
                                default -> event.kind().name().toLowerCase(Locale.ROOT);
                            });
                }
            }
        }
    }

    private void expect(String node, List<String> words, String step) throws Exception {
        var arrivals = nodes.get(node).arrivals;
        switch (words.get(0)) {
            case "connects" -> {
                until(() -> !arrivals.isEmpty());
                assertNull(FakeNode.lines(arrivals.element()).poll(100, TimeUnit.MILLISECONDS), step);
            }
            case "hello" -> {
                peers.put(node, next(arrivals));
                JsonNode resume = next(FakeNode.lines(peers.get(node))).at("/hello/resume");
                assertEquals(fact(words, "secret", null), resume.path("secret").textValue(), step);
                assertEquals(
                        position(fact(words, "position", "none")),
                        resume.path("position").textValue(),
                        step);
                assertEquals(
                        words.contains("missing"),
                        resume.path("initial_missing").asBoolean(),
                        step);
                assertEquals(
                        words.contains("replaying"), resume.path("replaying").asBoolean(), step);
                assertTrue(resume.path("seen").asDouble() >= Double.parseDouble(fact(words, "seen", "0")), step);
            }
            case "select" -> {
                JsonNode line = next(FakeNode.lines(peers.get(node)));
                assertEquals(number(words, 1), line.path("n").asLong(), step);
                assertEquals(words.get(2), line.at("/command/select/selector").asText(), step);
            }
            case "leaves" -> until(peers.get(node)::isClosed);
            default ->
                assertEquals(
                        Json.write(Json.object(
                                "n",
                                number(words, 1),
                                "command",
                                Map.of(words.get(0), words.subList(2, words.size())))),
                        next(FakeNode.lines(peers.get(node))).toString(),
                        step);
        }
    }

    private Object lineOf(String node, List<String> words) {
        String kind = words.get(0);
        String at = position(words.get(1));
        boolean last = !words.contains("more");
        String lineage = fact(words, "lineage", "9");
        return switch (kind) {
            case "welcome" ->
                Json.variant(
                        kind,
                        "session",
                        "7",
                        "secret",
                        node,
                        "node",
                        node,
                        "lineage",
                        "9",
                        "cluster",
                        "1",
                        "last_request",
                        Long.valueOf(fact(words, "last", "0")),
                        "verdict",
                        Json.variant(words.get(1)),
                        "nodes",
                        nodes.values().stream()
                                .map(fake -> Map.of("address", fake.url()))
                                .toList(),
                        "limits",
                        Map.of("in_flight_max", 3, "beat_ms", 500, "reconnect_timeout_ms", 60_000));
            case "refused", "close" ->
                lineage.equals("none")
                        ? Json.variant(kind, "code", number(words, 1))
                        : Json.variant(kind, "code", number(words, 1), "cluster", "1", "lineage", lineage);
            case "acknowledged" -> {
                var range = List.of(words.get(1).split("\\.\\.", -1));
                yield Map.of(
                        "ok",
                        List.of(number(range, 0), number(range, 1) - number(range, 0) + 1, position(range.get(0))));
            }
            case "throttled" -> Json.variant(kind, "first", number(words, 1), "retry_ms", 5);
            case "events", "reset", "progress" ->
                Map.of("p", at, kind, Map.of("lineage", "9", "reason", words.get(words.size() - 1)));
            case "subscribed" -> Map.of("p", at, "last", last, "sub", topic(words));
            case "value" -> Map.of("p", at, "last", last, "t", words.get(2), "v", words.get(3));
            case "initial" -> Map.of("p", at, kind, Map.of("request", number(words, 2), "bulk", number(words, 3)));
            case "lagged" -> Map.of("p", at, "last", last, kind, Map.of("skipped", number(words, 2)));
            case "item" ->
                Json.object(
                        kind,
                        topic(words),
                        "v",
                        words.get(4).equals("-") ? null : words.get(4),
                        "version",
                        position(words.get(5)));
            case "end" -> Json.variant("bulk_end");
            default -> throw new IllegalArgumentException("no such step: " + words);
        };
    }

    private static Object topic(List<String> words) {
        return Map.of("t", words.get(2), "path", words.get(3), "type", "json");
    }

    private static long number(List<String> words, int place) {
        return Long.parseLong(words.get(place));
    }

    private static String position(String text) {
        return text.equals("none") ? null : text.contains(".") ? text : text + ".0";
    }

    private static String fact(List<String> words, String name, String otherwise) {
        return words.stream()
                .filter(word -> word.startsWith(name + "="))
                .map(word -> word.substring(name.length() + 1))
                .findFirst()
                .orElse(otherwise);
    }
}
