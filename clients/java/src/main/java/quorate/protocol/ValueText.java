package quorate.protocol;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.ByteArrayOutputStream;

/** Restores the JSON text of a value that has arrived as a delta. */
final class ValueText {
    private ValueText() {}

    static String expand(String base, JsonNode delta) {
        byte[] before = base.getBytes(UTF_8);
        var bytes = new ByteArrayOutputStream(before.length);
        for (JsonNode step : delta) {
            if (step.isTextual()) {
                bytes.writeBytes(step.asText().getBytes(UTF_8));
            } else {
                bytes.write(before, step.path(0).asInt(), step.path(1).asInt());
            }
        }
        return bytes.toString(UTF_8);
    }
}
