package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import java.util.regex.Pattern;

/**
 * Reads a line of a node in one pass. Values are not parsed, so that no value of another writer is rounded or can end
 * the reader: each becomes a text node with its JSON text, or a binary node if it is raw. Jackson cannot read raw
 * values, and takes longer to set up a parser than this class takes to read an event.
 */
final class LineParser {
    private static final JsonNodeFactory NODES = JsonNodeFactory.instance;
    /** A raw value, bare or typed. */
    private static final Pattern RAW = Pattern.compile("\\s*(\\x00|\\{\\s*\"binary\"\\s*:\\s*\\x00\\s*})\\s*");

    private final Line line;
    private final String text;
    private int at;
    private int binariesRead;

    private LineParser(Line line) {
        this.line = line;
        text = line.json();
    }

    /** Throws a runtime exception if the line is malformed. */
    static JsonNode parse(Line line) {
        return new LineParser(line).node(false);
    }

    /** Users choose the keys of a map, so those have no special meaning. */
    private JsonNode node(boolean isMap) {
        return switch (peek()) {
            case '{' -> object(isMap);
            case '[' -> array();
            case '"' -> NODES.textNode(string());
            case Line.GAP -> {
                at++;
                yield NODES.binaryNode(line.binaries().get(binariesRead++));
            }
            case 't' -> word("true", NODES.booleanNode(true));
            case 'f' -> word("false", NODES.booleanNode(false));
            case 'n' -> word("null", NODES.nullNode());
            default -> number();
        };
    }

    private JsonNode object(boolean isMap) {
        var object = NODES.objectNode();
        for (boolean hasMore = opens('}'); hasMore; hasMore = continues('}')) {
            String key = string();
            expect(':');
            object.set(key, isMap ? node(false) : member(key));
        }
        return object;
    }

    private JsonNode member(String key) {
        return switch (key) {
            case "v", "value", "response" -> value();
            case "h", "headers", "properties", "values" -> node(true);
            default -> node(false);
        };
    }

    private JsonNode array() {
        var array = NODES.arrayNode();
        for (boolean hasMore = opens(']'); hasMore; hasMore = continues(']')) {
            array.add(node(false));
        }
        return array;
    }

    /** Includes the white space around the value, because the offsets of deltas count it. */
    private JsonNode value() {
        int start = at;
        int firstBinary = binariesRead;
        int depth = 0;
        for (char next = text.charAt(at); depth > 0 || (next != ',' && next != '}'); next = text.charAt(++at)) {
            switch (next) {
                case '"' -> at = closingQuote();
                case '{', '[' -> depth++;
                case '}', ']' -> depth--;
                case Line.GAP -> binariesRead++;
                default -> {}
            }
        }
        String source = text.substring(start, at);
        if (binariesRead == firstBinary) {
            return NODES.textNode(source);
        }
        var binaries = line.binaries().subList(firstBinary, binariesRead);
        return RAW.matcher(source).matches()
                ? NODES.binaryNode(binaries.get(0))
                : NODES.textNode(new Line(source, binaries).text());
    }

    private String string() {
        if (peek() != '"') {
            throw unexpected();
        }
        int start = at;
        at = closingQuote() + 1;
        String content = text.substring(start + 1, at - 1);
        return content.indexOf('\\') < 0 ? content : Json.unquoted(text.substring(start, at));
    }

    private int closingQuote() {
        for (int quote = text.indexOf('"', at + 1); quote >= 0; quote = text.indexOf('"', quote + 1)) {
            int escapes = 0;
            while (text.charAt(quote - escapes - 1) == '\\') {
                escapes++;
            }
            if (escapes % 2 == 0) {
                return quote;
            }
        }
        throw unexpected();
    }

    /** A number that is not whole remains text, and one beyond 63 bits becomes the largest. */
    private JsonNode number() {
        int start = at;
        boolean isWhole = true;
        for (char next = text.charAt(at); "0123456789-+.eE".indexOf(next) >= 0; next = text.charAt(++at)) {
            isWhole &= next != '.' && next <= '9';
        }
        if (at == start) {
            throw unexpected();
        }
        if (!isWhole) {
            return NODES.textNode(text.substring(start, at));
        }
        try {
            return NODES.numberNode(Long.parseLong(text, start, at, 10));
        } catch (NumberFormatException tooLarge) {
            return NODES.numberNode(Long.MAX_VALUE);
        }
    }

    private JsonNode word(String spelling, JsonNode meaning) {
        if (!text.startsWith(spelling, at)) {
            throw unexpected();
        }
        at += spelling.length();
        return meaning;
    }

    /** Enters a container, and returns whether it has members. */
    private boolean opens(char closing) {
        at++;
        return !skips(closing);
    }

    private boolean continues(char closing) {
        if (skips(closing)) {
            return false;
        }
        expect(',');
        return true;
    }

    private void expect(char wanted) {
        if (!skips(wanted)) {
            throw unexpected();
        }
    }

    private boolean skips(char wanted) {
        boolean isNext = peek() == wanted;
        at += isNext ? 1 : 0;
        return isNext;
    }

    private char peek() {
        char next = text.charAt(at);
        while (next == ' ' || next == '\t' || next == '\r') {
            next = text.charAt(++at);
        }
        return next;
    }

    private IllegalArgumentException unexpected() {
        return new IllegalArgumentException("the line is not JSON at character " + at);
    }
}
