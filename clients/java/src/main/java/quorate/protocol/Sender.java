package quorate.protocol;

import java.net.http.WebSocket;
import java.nio.Buffer;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;

/**
 * Writes lines to a WebSocket, which allows one unfinished send. After a failed send it stops, and leaves the report to
 * the receiving side, which may still get the node's reason.
 */
final class Sender {
    /** A node answers whole messages, so on a slow network a long message looks like silence. */
    private static final int BATCH_CHARS_MAX = 16_000;

    private static final int FRAGMENT_CHARS_MIN = 8_000;
    /** A node slows down a client that sends more than 100. */
    private static final int PINGS_PER_SECOND = 64;

    boolean sendsRawValues;

    private final Threads threads;
    private final WebSocket socket;
    private final Queue<Line> unsent = new ArrayDeque<>();
    private boolean isWriting;
    private long pingsPaidUntil = Threads.now();

    Sender(Threads threads, WebSocket socket) {
        this.threads = threads;
        this.socket = socket;
    }

    void send(Line line) {
        unsent.add(line);
        if (!isWriting) {
            isWriting = true;
            threads.onLoop(this::writeBatch);
        }
    }

    private void writeBatch() {
        isWriting = !unsent.isEmpty();
        if (!isWriting) {
            return;
        }
        Line batch = takeBatch();
        // The JDK encodes text one character at a time, and a string even more slowly than an array.
        write(sendsRawValues ? batch.raw() : CharBuffer.wrap(batch.text().toCharArray()));
    }

    private Line takeBatch() {
        Line first = unsent.remove();
        long length = first.length();
        if (unsent.isEmpty() || length >= BATCH_CHARS_MAX) {
            return first;
        }
        var json = new StringBuilder(first.json());
        var binaries = new ArrayList<>(first.binaries());
        while (!unsent.isEmpty() && length + unsent.element().length() < BATCH_CHARS_MAX) {
            Line next = unsent.remove();
            length += next.length() + 1;
            json.append('\n').append(next.json());
            binaries.addAll(next.binaries());
        }
        return new Line(json.toString(), binaries);
    }

    /** Writes the rest of a message, for as long as the socket takes it at once. */
    private void write(Buffer message) {
        CompletableFuture<WebSocket> sent;
        do {
            sent = writeFragment(message);
        } while (message.hasRemaining() && sent.isDone() && !sent.isCompletedExceptionally());
        sent.thenRun(() -> threads.onLoop(message.hasRemaining() ? () -> write(message) : this::writeBatch));
    }

    /** Puts pings between the frames of a long message. Their pongs show both sides that a slow upload advances. */
    private CompletableFuture<WebSocket> writeFragment(Buffer message) {
        long now = Threads.now();
        boolean mayPing = pingsPaidUntil < now + 1_000;
        int size = Math.max(mayPing ? FRAGMENT_CHARS_MIN : BATCH_CHARS_MAX, message.limit() / PINGS_PER_SECOND + 1);
        boolean isLast = message.remaining() <= Math.max(size + 1, BATCH_CHARS_MAX);
        int start = message.position();
        if (isLast) {
            size = message.remaining();
        } else if (message instanceof CharBuffer text && Character.isLowSurrogate(text.get(start + size))) {
            size++;
        }
        Buffer fragment = message.position(start + size).slice(start, size);
        CompletableFuture<WebSocket> sent = fragment instanceof ByteBuffer bytes
                ? socket.sendBinary(bytes, isLast)
                : socket.sendText((CharBuffer) fragment, isLast);
        if (isLast || !mayPing) {
            return sent;
        }
        pingsPaidUntil = Math.max(pingsPaidUntil, now) + 1_000 / PINGS_PER_SECOND;
        return sent.thenCompose(same -> same.sendPing(ByteBuffer.allocate(0)));
    }
}
