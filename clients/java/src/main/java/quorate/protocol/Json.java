package quorate.protocol;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.TextNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Reads and writes the lines of {@code quorate.json.1}. */
public final class Json {
    /** A node ends the connection for a message over 2 MiB. */
    private static final int MESSAGE_BYTES_MAX = 2_000_000;
    /** A shorter binary value is sent in base64. */
    private static final int RAW_BYTES_MIN = 1_024;

    private static final ObjectMapper MAPPER = new ObjectMapper();

    private Json() {}

    /** Returns an object of alternating keys and values. Null values are left out. */
    public static Map<String, Object> object(@Nullable Object... pairs) {
        var fields = new LinkedHashMap<String, Object>();
        for (int at = 0; at < pairs.length; at += 2) {
            Object value = pairs[at + 1];
            if (value != null) {
                fields.put(String.valueOf(pairs[at]), value);
            }
        }
        return fields;
    }

    /** Returns a variant with fields, which are given as for {@link #object}. */
    public static Map<String, Object> variant(String name, @Nullable Object... pairs) {
        return Map.of(name, object(pairs));
    }

    /** Returns the text of a message. It refuses whatever would end the connection each time that it is sent. */
    public static String write(Object message) {
        return line(message).text();
    }

    /** Returns the JSON text of a binary value. */
    public static String base64(byte[] value) {
        return '"' + Base64.getEncoder().encodeToString(value) + '"';
    }

    /** Reads the JSON text of a binary value. */
    public static byte[] bytes(String json) {
        return Base64.getDecoder().decode(unquoted(json.strip()));
    }

    /** Returns the JSON text of a string. */
    public static String quoted(String content) {
        for (int at = 0; at < content.length(); at++) {
            char letter = content.charAt(at);
            if (letter < ' ' || letter == '"' || letter == '\\') {
                return byJackson(content);
            }
        }
        return '"' + content + '"';
    }

    /** Returns the content of a JSON string. */
    public static String unquoted(String json) {
        try {
            return json.indexOf('\\') < 0 ? json.substring(1, json.length() - 1) : MAPPER.readValue(json, String.class);
        } catch (JsonProcessingException error) {
            throw new IllegalArgumentException(error.getOriginalMessage(), error);
        }
    }

    /** Returns the type and the bare value of a typed value. */
    public static Map.Entry<String, JsonNode> typed(JsonNode value) {
        if (value.isBinary()) {
            return Map.entry("binary", value);
        }
        String text = value.asText();
        int colon = text.indexOf(':');
        return Map.entry(
                text.substring(text.indexOf('"') + 1, text.lastIndexOf('"', colon)),
                TextNode.valueOf(text.substring(colon + 1, text.lastIndexOf('}'))));
    }

    /** Converts an object of strings, which may be missing. */
    public static Map<String, String> texts(JsonNode object) {
        if (object.isEmpty()) {
            return Map.of();
        }
        var texts = new LinkedHashMap<String, String>();
        object.properties()
                .forEach(field -> texts.put(field.getKey(), field.getValue().asText()));
        return Collections.unmodifiableMap(texts);
    }

    /** Converts an array, which may be missing. */
    public static <T> List<T> list(JsonNode array, Function<JsonNode, T> convert) {
        var items = new ArrayList<T>();
        array.forEach(item -> items.add(convert.apply(item)));
        return Collections.unmodifiableList(items);
    }

    /** Returns the name of a variant. */
    public static String kind(JsonNode variant) {
        return variant.isTextual() ? variant.asText() : variant.fieldNames().next();
    }

    /**
     * Encodes a message, in which each {@code byte[]} is a binary value that never changes. The limit of its size
     * applies to base64, because the next node may lack raw values.
     */
    static Line line(Object message) {
        var text = new StringBuilder(256);
        var binaries = new ArrayList<byte[]>(0);
        append(message, text, binaries);
        var line = new Line(text.toString(), binaries);
        String json = line.json();
        for (int at = 0; at < json.length(); at++) {
            if (Character.isSurrogate(json.charAt(at)) && Character.isBmpCodePoint(json.codePointAt(at++))) {
                throw new IllegalArgumentException(
                        "a string has half of a surrogate pair: cut text only between characters, or send bytes");
            }
        }
        if (line.length() > MESSAGE_BYTES_MAX / 3
                && line.length() - json.length() + json.getBytes(UTF_8).length > MESSAGE_BYTES_MAX) {
            throw Failures.tooLarge();
        }
        return line;
    }

    private static void append(@Nullable Object value, StringBuilder text, List<byte[]> binaries) {
        if (value instanceof String string) {
            text.append(quoted(string));
        } else if (value instanceof RawValue json) {
            text.append(json.rawValue());
        } else if (value instanceof byte[] bytes && bytes.length >= RAW_BYTES_MIN) {
            text.append(Line.GAP);
            binaries.add(bytes);
        } else if (value instanceof byte[] bytes) {
            text.append(base64(bytes));
        } else if (value instanceof Long || value instanceof Integer || value instanceof Boolean) {
            text.append(value);
        } else if (value instanceof Map<?, ?> fields) {
            int start = text.append('{').length();
            fields.forEach((key, field) -> {
                append(
                        Objects.requireNonNull(key, "a key is null").toString(),
                        text.length() > start ? text.append(',') : text,
                        binaries);
                append(field, text.append(':'), binaries);
            });
            text.append('}');
        } else if (value instanceof List<?> items) {
            int start = text.append('[').length();
            items.forEach(item -> append(item, text.length() > start ? text.append(',') : text, binaries));
            text.append(']');
        } else {
            text.append(byJackson(value));
        }
    }

    private static String byJackson(@Nullable Object value) {
        try {
            return MAPPER.writeValueAsString(value);
        } catch (JsonProcessingException error) {
            throw new IllegalArgumentException(error.getOriginalMessage(), error);
        }
    }
}
