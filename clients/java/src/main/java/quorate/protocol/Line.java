package quorate.protocol;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.ByteBuffer;
import java.util.List;

/**
 * A line of the protocol, or a part of one. Its large binary values stay bytes, so that each connection can get them in
 * the form that its node understands. Nothing changes the arrays.
 *
 * @param json the text, which has a {@link #GAP} in place of each of the binary values
 */
record Line(String json, List<byte[]> binaries) {
    /** The feature of raw binary values. */
    static final int RAW_VALUES = 4_096;
    /** JSON text never has this character unescaped. */
    static final char GAP = 0;
    /** On the wire, this byte and a length of four bytes precede a raw value. */
    static final byte RAW_MARK = (byte) 0xFF;

    Line(String json) {
        this(json, List.of());
    }

    static boolean allowsRawValues(JsonNode welcome) {
        return (welcome.path("features").asLong() & RAW_VALUES) != 0;
    }

    /** Returns this line as the last member of an object that begins with {@code opening}. */
    Line within(String opening) {
        return new Line(opening + json + "}", binaries);
    }

    /** Returns the length of {@link #text}. */
    long length() {
        long length = json.length();
        for (byte[] value : binaries) {
            length += (value.length + 2L) / 3 * 4 + 1;
        }
        return length;
    }

    /** Returns the line with its binary values in base64. */
    String text() {
        if (binaries.isEmpty()) {
            return json;
        }
        var text = new StringBuilder((int) length());
        int start = 0;
        for (byte[] value : binaries) {
            int gap = json.indexOf(GAP, start);
            text.append(json, start, gap).append(Json.base64(value));
            start = gap + 1;
        }
        return text.append(json, start, json.length()).toString();
    }

    /** Returns the line with raw values. */
    ByteBuffer raw() {
        byte[] text = json.getBytes(UTF_8);
        if (binaries.isEmpty()) {
            return ByteBuffer.wrap(text);
        }
        int size = text.length;
        for (byte[] value : binaries) {
            size += Integer.BYTES + value.length;
        }
        var bytes = ByteBuffer.allocate(size);
        int start = 0;
        for (byte[] value : binaries) {
            int gap = start;
            while (text[gap] != GAP) {
                gap++;
            }
            bytes.put(text, start, gap - start)
                    .put(RAW_MARK)
                    .putInt(value.length)
                    .put(value);
            start = gap + 1;
        }
        return bytes.put(text, start, text.length - start).flip();
    }
}
