package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.WebSocket;
import java.net.http.WebSocketHandshakeException;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CompletionStage;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import quorate.QuorateException;

/** One WebSocket to a node. The JDK's callbacks split its pieces into lines, and pass their news to the loop. */
final class Link implements WebSocket.Listener {
    private static final int PIECES_AHEAD = 256;
    private static final int CLOSE_CODE_BASE = 4_000;
    /** Reading this many lines costs less than waking a thread for them. */
    private static final int FEW_LINES = 16;

    final URI url;
    final Queue<Line> lines = new ArrayDeque<>();
    /** Called when the socket has opened, has received lines, or has ended. */
    Runnable onChange = () -> {};
    /** Grows with every sign of life. */
    long received;

    @Nullable
    QuorateException end;

    private final Threads threads;
    /** The JDK's callbacks own the splitter. */
    private final LineSplitter splitter = new LineSplitter();

    private boolean isMalformed;
    private int piecesTaken;
    private @Nullable WebSocket socket;
    private @Nullable Sender sender;

    Link(Settings settings, URI url) {
        this.url = url;
        threads = settings.threads();
    }

    void open(Dialer dialer) {
        dialer.dial(url, this).whenComplete((opened, error) -> {
            if (error != null) {
                fail(error);
            }
        });
    }

    /** Sends raw values from now on, if the node has offered that. */
    void welcome(JsonNode welcome) {
        if (sender != null) {
            sender.sendsRawValues = Line.allowsRawValues(welcome);
        }
    }

    void send(String line) {
        send(new Line(line));
    }

    void send(Line line) {
        if (sender != null) {
            sender.send(line);
        }
    }

    void abort() {
        onChange = () -> {};
        sender = null;
        end = Failures.of(Failures.DEADLINE, "the connection was dropped");
        if (socket != null) {
            socket.abort();
        }
    }

    @Override
    public void onOpen(WebSocket opened) {
        threads.onLoop(() -> {
            socket = opened;
            if (end != null) {
                opened.abort();
                return;
            }
            sender = new Sender(threads, opened);
            opened.request(PIECES_AHEAD);
            onChange.run();
        });
    }

    @Override
    public @Nullable CompletionStage<?> onText(WebSocket from, CharSequence data, boolean last) {
        return receive(from, data.length(), found -> splitter.split(data.toString(), found));
    }

    @Override
    public @Nullable CompletionStage<?> onBinary(WebSocket from, ByteBuffer data, boolean last) {
        return receive(from, data.remaining(), found -> splitter.split(data, found));
    }

    @Override
    public @Nullable CompletionStage<?> onPong(WebSocket from, ByteBuffer message) {
        return receive(from, 0, found -> {});
    }

    @Override
    public @Nullable CompletionStage<?> onClose(WebSocket from, int status, String reason) {
        ended(Failures.of(
                status > CLOSE_CODE_BASE ? status - CLOSE_CODE_BASE : Failures.DEADLINE,
                reason.isEmpty() ? "the connection has ended" : reason));
        return null;
    }

    @Override
    public void onError(WebSocket from, Throwable error) {
        fail(error);
    }

    private void fail(Throwable error) {
        Throwable cause = Failures.cause(error);
        String text = cause instanceof WebSocketHandshakeException refused
                ? "HTTP status " + refused.getResponse().statusCode()
                        + " instead of a WebSocket; check that this is the web port"
                : cause instanceof ConnectException
                        ? "cannot connect; check the host, and that this is the web port of a running node"
                        : cause.toString();
        ended(QuorateException.of(Failures.DEADLINE, text, false, 0, cause));
    }

    private void ended(QuorateException reason) {
        threads.onLoop(() -> {
            if (end == null) {
                end = reason;
                onChange.run();
            }
        });
    }

    private @Nullable CompletionStage<?> receive(WebSocket from, int size, Consumer<List<Line>> split) {
        if (isMalformed) {
            return null;
        }
        var found = new ArrayList<Line>();
        try {
            split.accept(found);
        } catch (QuorateException tooLong) {
            isMalformed = true;
            threads.onLoop(() -> take(from, size, found));
            ended(tooLong);
            return null;
        }
        if (found.size() <= FEW_LINES) {
            threads.onLoopHere(() -> take(from, size, found));
        } else {
            threads.onLoop(() -> take(from, size, found));
        }
        return null;
    }

    private void take(WebSocket from, int size, List<Line> found) {
        received += size + 1;
        if (++piecesTaken == PIECES_AHEAD / 2) {
            piecesTaken = 0;
            from.request(PIECES_AHEAD / 2);
        }
        lines.addAll(found);
        if (!lines.isEmpty()) {
            onChange.run();
        }
    }
}
