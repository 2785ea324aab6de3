package tests;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.java_websocket.WebSocket;
import org.java_websocket.handshake.ClientHandshake;
import org.java_websocket.server.WebSocketServer;
import quorate.Value;
import quorate.protocol.Json;

/**
 * A node that says what a test wants. Each connection has a queue of its lines, without pings and reports of progress.
 */
final class FakeNode extends WebSocketServer {
    final BlockingQueue<WebSocket> arrivals = new LinkedBlockingQueue<>();

    /** The messages that have raw values. */
    final BlockingQueue<ByteBuffer> binaryMessages = new LinkedBlockingQueue<>();

    private final CompletableFuture<Boolean> started = new CompletableFuture<>();
    private final boolean isSilent;

    FakeNode(boolean isSilent) {
        super(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 1, List.of(RawSession.draft()));
        this.isSilent = isSilent;
        start();
        started.join();
    }

    static BlockingQueue<JsonNode> lines(WebSocket socket) {
        return socket.getAttachment();
    }

    /** Returns when the line is written, so that the steps of two nodes keep their order. */
    void say(WebSocket socket, Object line) throws Exception {
        socket.send(Json.write(line) + "\n");
        flush(socket);
    }

    void flush(WebSocket socket) throws Exception {
        ClusterCase.until(() -> {
            onWriteDemand(socket);
            return !socket.hasBufferedData() || !socket.isOpen();
        });
    }

    String url() {
        return "http://127.0.0.1:" + getPort();
    }

    @Override
    public void onStart() {
        started.complete(true);
    }

    @Override
    public void onOpen(WebSocket socket, ClientHandshake handshake) {
        socket.setAttachment(new LinkedBlockingQueue<JsonNode>());
        arrivals.add(socket);
    }

    @Override
    public void onMessage(WebSocket socket, String message) {
        message.lines()
                .filter(line -> !line.isBlank())
                .map(line -> Value.json(line).as(JsonNode.class))
                .forEach(line -> {
                    if (line.has("goodbye")) {
                        lines(socket).add(line);
                        socket.send("{\"close\":{\"code\":0}}\n");
                    } else if (line.has("r") && !isSilent) {
                        socket.send("{\"r\":0,\"reply\":{\"index\":\"0.0\",\"answer\":\"pong\"}}\n");
                    } else if (line.has("hello") || line.has("n") || line.has("call")) {
                        lines(socket).add(line);
                    }
                });
    }

    @Override
    public void onMessage(WebSocket socket, ByteBuffer message) {
        if (ISO_8859_1.decode(message.duplicate()).toString().indexOf(0xFF) < 0) {
            onMessage(socket, UTF_8.decode(message).toString());
        } else {
            binaryMessages.add(message);
        }
    }

    @Override
    public void onClose(WebSocket socket, int code, String reason, boolean isRemote) {}

    @Override
    public void onError(WebSocket socket, Exception error) {
        started.completeExceptionally(error);
    }
}
