package tests;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static tests.ClusterCase.failure;
import static tests.ClusterCase.next;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Base64;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.java_websocket.WebSocket;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import quorate.Client;
import quorate.Event;
import quorate.Quorate;
import quorate.QuorateException;
import quorate.Requests;
import quorate.Value;
import quorate.protocol.Json;

/** Lines on the wire, with a node that can cut them anywhere and can lack raw values. */
@Timeout(value = 100, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class RawValuesTest {
    private static final int RAW_VALUES = 4_096;

    private final FakeNode node = new FakeNode(false);
    private final BlockingQueue<Event.Update> updates = new LinkedBlockingQueue<>();
    private WebSocket socket;
    private Client client;
    private int entry = 1;

    @BeforeEach
    void connect() throws Exception {
        var connecting = Quorate.builder().addresses(node.url()).connectAsync();
        welcome(RAW_VALUES);
        client = connecting.join();
        client.events().listen(event -> {
            if (event instanceof Event.Update update) {
                updates.add(update);
            }
        });
        say("{'p':'1.0','events':{}}\n{'p':'1.0','sub':{'t':'1','path':'blob','type':'binary'}}\n");
    }

    @AfterEach
    void close() throws Exception {
        client.close();
        node.stop();
    }

    @Test
    void piecesMayEndAnywhere() throws Exception {
        byte[] value = {'\n', -1, 0, 0, 0, 1, '"', '\n'};
        for (int cut = 0; cut < 150; cut++) {
            byte[] lines = wire(event("'v':"), value, ",'h':{'v':'é😀'}}\n", event("'v':"), new byte[0], "}\n");
            int at = Math.min(cut, lines.length);
            assertTrue(lines.length < 150);
            socket.send(Arrays.copyOf(lines, at));
            socket.send(Arrays.copyOfRange(lines, at, lines.length));
            node.flush(socket);
            Event.Update first = next(updates);
            assertArrayEquals(value, first.value().asBytes());
            assertEquals(Map.of("v", "é😀"), first.headers());
            assertEquals(Value.of(new byte[0]), next(updates).value());
        }
        for (byte single : wire(event("'v':"), noise(1_500), "}\n")) {
            socket.send(new byte[] {single});
        }
        node.flush(socket);
        assertEquals(Value.of(noise(1_500)), next(updates).value());
    }

    @Test
    void deltasFollowTheRulesOfTheirConnection() throws Exception {
        byte[] base = noise(300);
        say(event("'v':'" + base64(base) + "'}\n"));
        next(updates);
        say(delta("[[0,297],"), new byte[] {'\n', -1}, ",'AQ==',", new byte[] {2, 3, 4}, "]}\n");
        byte[] changed = Arrays.copyOf(base, 303);
        System.arraycopy(new byte[] {'\n', -1, 1, 2, 3, 4}, 0, changed, 297, 6);
        Value received = next(updates).value();
        assertArrayEquals(changed, received.asBytes());
        Arrays.fill(received.asBytes(), (byte) 0);

        moveTo(0);
        socket.send(new String(wire(delta("[[0,401],'AQID\\''"), "]}\n"), UTF_8));
        node.flush(socket);
        System.arraycopy(new byte[] {1, 2, 3}, 0, changed, 300, 3);
        assertArrayEquals(changed, next(updates).value().asBytes());

        moveTo(RAW_VALUES);
        say(delta("[[299,4]]}\n"));
        assertArrayEquals(new byte[] {1, 1, 2, 3}, next(updates).value().asBytes());
    }

    @Test
    void aResendHasTheOriginalBytesInTheFormOfItsNode() throws Exception {
        byte[] value = noise(100_000);
        var written = client.set("é", value);
        Arrays.fill(value, (byte) 0);
        String raw = latin(next(node.binaryMessages));
        assertTrue(raw.contains(latin(ByteBuffer.wrap(wire("{'value':{'binary':", noise(100_000), "},")))));
        assertTrue(raw.length() < 100_100);

        moveTo(0);
        var resent = next(FakeNode.lines(socket)).at("/command/set_topic");
        assertEquals(base64(noise(100_000)), resent.at("/value/binary").asText());
        assertEquals("é", resent.path("path").asText());

        moveTo(RAW_VALUES);
        assertEquals(raw, latin(next(node.binaryMessages)));
        var small = client.set("small", noise(1_023));
        assertEquals(
                base64(noise(1_023)),
                next(FakeNode.lines(socket))
                        .at("/command/set_topic/value/binary")
                        .asText());
        say("{'ok':[1,2,'9.0']}\n");
        assertTrue(written.join().isPresent() && small.join().isPresent());
    }

    @Test
    void aCommandThatBase64WouldMakeTooLargeIsRefused() {
        assertTrue(failure(QuorateException.class, client.set("blob", new byte[1_600_000]))
                .getMessage()
                .contains("too long"));
        assertTrue(node.binaryMessages.isEmpty());
    }

    @Test
    void handlersTakeAndGiveRawValues() throws Exception {
        handle(request -> request.value().asBytes());
        say(call(1), "{'binary':", noise(1_024), "}}}}\n");
        assertEquals(
                ByteBuffer.wrap(wire("{'call':1,'answer':{'value':{'binary':", noise(1_024), "}}}")),
                next(node.binaryMessages));
    }

    @Test
    void callsOfOneMessageRunConcurrently() throws Exception {
        var all = new CountDownLatch(100);
        handle(request -> {
            all.countDown();
            all.await();
            return request.value();
        });
        var calls = new StringBuilder();
        for (int number = 0; number < 100; number++) {
            calls.append(call(number)).append("{'string':'a:\\'}\\\\'}}}}\n");
        }
        say(calls);
        for (int number = 0; number < 100; number++) {
            assertEquals(
                    "a:\"}\\",
                    next(FakeNode.lines(socket)).at("/answer/value/string").asText());
        }
    }

    @Test
    void aLengthBeyondTheLimitEndsTheSession() throws Exception {
        socket.send(new byte[] {'{', -1, -1, -1, -1, -1});
        node.flush(socket);
        assertTrue(failure(QuorateException.class, client.closed()).getMessage().contains("a line is longer"));
    }

    private void handle(Requests.Handler handler) throws Exception {
        var registered = client.requests().handle("echo", handler);
        next(FakeNode.lines(socket));
        say("{'ok':[1,1,'9.0']}\n");
        registered.join();
    }

    private void welcome(int features) throws Exception {
        socket = next(node.arrivals);
        int offered = next(FakeNode.lines(socket)).at("/hello/features").asInt();
        assertEquals(RAW_VALUES, offered & RAW_VALUES);
        var limits = Map.of("beat_ms", 60_000, "in_flight_max", 64);
        node.say(socket, Json.variant("welcome", "session", "7", "features", features, "limits", limits));
    }

    private void moveTo(int features) throws Exception {
        node.say(socket, Json.variant("close", "code", 505));
        welcome(features);
    }

    private void say(Object... parts) throws Exception {
        socket.send(wire(parts));
        node.flush(socket);
    }

    private String event(String rest) {
        return "{'p':'" + ++entry + ".0','last':true,'t':'1'," + rest;
    }

    private String delta(String rest) {
        return event("'base':'" + entry + ".0','d':" + rest);
    }

    private static String call(int number) {
        return "{'call':" + number + ",'asked':{'request':{'handler':'echo','path':'echo','value':";
    }

    /** Arrays become raw values. In the other parts, apostrophes become quotation marks. */
    private static byte[] wire(Object... parts) {
        var bytes = new ByteArrayOutputStream();
        for (Object part : parts) {
            if (part instanceof byte[] value) {
                bytes.write(0xFF);
                bytes.writeBytes(ByteBuffer.allocate(4).putInt(value.length).array());
                bytes.writeBytes(value);
            } else {
                bytes.writeBytes(part.toString().replace('\'', '"').getBytes(UTF_8));
            }
        }
        return bytes.toByteArray();
    }

    private static byte[] noise(int size) {
        var bytes = new byte[size];
        new Random(size).nextBytes(bytes);
        return bytes;
    }

    private static String base64(byte[] bytes) {
        return Base64.getEncoder().encodeToString(bytes);
    }

    private static String latin(ByteBuffer bytes) {
        return ISO_8859_1.decode(bytes).toString();
    }
}
