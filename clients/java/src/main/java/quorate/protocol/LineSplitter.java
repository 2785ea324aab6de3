package quorate.protocol;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Finds the lines in the pieces of a connection. A binary piece can end anywhere, even within a character. */
final class LineSplitter {
    private static final int LINE_BYTES_MAX = 64 << 20;

    private final List<String> textParts = new ArrayList<>();
    private final List<byte[]> binaries = new ArrayList<>();
    private ByteArrayOutputStream textBytes = new ByteArrayOutputStream();
    /** The length of a raw value while that is incomplete, and then the value. */
    private @Nullable ByteBuffer unfilled;

    private boolean hasLength;
    private long lineBytes;

    /** Adds the lines that a piece of a text message completes. */
    void split(String piece, List<Line> lines) {
        int start = 0;
        for (int feed = piece.indexOf('\n'); feed >= 0; feed = piece.indexOf('\n', start)) {
            String text = piece.substring(start, feed);
            if (!textParts.isEmpty()) {
                textParts.add(text);
                text = String.join("", textParts);
                textParts.clear();
            }
            endLine(text, lines);
            start = feed + 1;
        }
        if (start < piece.length()) {
            count(piece.length() - start);
            textParts.add(piece.substring(start));
        }
    }

    /** Adds the lines that a piece of a binary message completes. It keeps no reference to the piece. */
    void split(ByteBuffer piece, List<Line> lines) {
        if (unfilled != null) {
            fill(unfilled, piece);
        }
        // The JDK's buffer hides its array, and only a string is searched many bytes at a time.
        var bytes = new byte[piece.remaining()];
        piece.get(bytes);
        var letters = new String(bytes, ISO_8859_1);
        var rest = ByteBuffer.wrap(bytes);
        int mark = -1;
        while (rest.hasRemaining()) {
            int start = rest.position();
            if (unfilled == null) {
                mark = mark < start ? find(letters, Byte.toUnsignedInt(Line.RAW_MARK), start) : mark;
                readText(rest, Math.min(mark, find(letters, '\n', start)), lines);
            } else {
                fill(unfilled, rest);
            }
        }
    }

    private static int find(String letters, int wanted, int start) {
        int at = letters.indexOf(wanted, start);
        return at < 0 ? letters.length() : at;
    }

    @SuppressWarnings("ByteBufferBackingArray")
    private void readText(ByteBuffer piece, int end, List<Line> lines) {
        byte[] bytes = piece.array();
        int start = piece.position();
        count(end - start);
        piece.position(Math.min(end + 1, bytes.length));
        boolean endsLine = end < bytes.length && bytes[end] == '\n';
        if (endsLine && textBytes.size() == 0) {
            endLine(new String(bytes, start, end - start, UTF_8), lines);
            return;
        }
        textBytes.write(bytes, start, end - start);
        if (endsLine) {
            endLine(textBytes.toString(UTF_8), lines);
            // An idle connection must not keep the room of its longest line.
            textBytes = new ByteArrayOutputStream();
        } else if (end < bytes.length) {
            textBytes.write(Line.GAP);
            unfilled = ByteBuffer.allocate(Integer.BYTES);
            hasLength = false;
        }
    }

    @SuppressWarnings("ByteBufferBackingArray")
    private void fill(ByteBuffer target, ByteBuffer piece) {
        int size = Math.min(target.remaining(), piece.remaining());
        target.put(piece.slice(piece.position(), size));
        piece.position(piece.position() + size);
        if (target.hasRemaining()) {
            return;
        }
        if (hasLength) {
            binaries.add(target.array());
            unfilled = null;
        } else {
            count(Integer.BYTES + Integer.toUnsignedLong(target.getInt(0)));
            unfilled = ByteBuffer.allocate(target.getInt(0));
            hasLength = true;
        }
    }

    private void count(long bytes) {
        lineBytes += bytes;
        if (lineBytes > LINE_BYTES_MAX) {
            throw Failures.of(Failures.MALFORMED, "a line is longer than " + LINE_BYTES_MAX + " bytes");
        }
    }

    private void endLine(String text, List<Line> lines) {
        if (!text.isBlank()) {
            lines.add(binaries.isEmpty() ? new Line(text) : new Line(text, List.copyOf(binaries)));
        }
        binaries.clear();
        lineBytes = 0;
    }
}
