package quorate.protocol;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.io.ByteArrayOutputStream;
import java.util.Base64;
import java.util.function.Function;

/** Restores a value that has arrived as a delta. Its base can have either form, because it outlasts a connection. */
final class Deltas {
    private Deltas() {}

    /** Applies a delta of the value's JSON text. */
    static JsonNode ofText(JsonNode base, JsonNode delta) {
        String text = base instanceof BinaryNode raw ? Json.base64(raw.binaryValue()) : base.asText();
        var bytes = expand(text.getBytes(UTF_8), delta, part -> part.asText().getBytes(UTF_8));
        return TextNode.valueOf(bytes.toString(UTF_8));
    }

    /** Applies a delta of a binary value's bytes. */
    static JsonNode ofBytes(JsonNode base, JsonNode delta) {
        byte[] before = base instanceof BinaryNode raw ? raw.binaryValue() : Json.bytes(base.asText());
        var bytes = expand(
                before,
                delta,
                part -> part instanceof BinaryNode raw
                        ? raw.binaryValue()
                        : Base64.getDecoder().decode(part.asText()));
        return new BinaryNode(bytes.toByteArray());
    }

    private static ByteArrayOutputStream expand(byte[] base, JsonNode delta, Function<JsonNode, byte[]> inserted) {
        var bytes = new ByteArrayOutputStream(base.length);
        for (JsonNode part : delta) {
            if (part.isArray()) {
                bytes.write(base, part.path(0).asInt(), part.path(1).asInt());
            } else {
                bytes.writeBytes(inserted.apply(part));
            }
        }
        return bytes;
    }
}
