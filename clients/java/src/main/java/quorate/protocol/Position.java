package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.TextNode;
import org.jspecify.annotations.Nullable;

/** A position in the log. An index is a position with the ordinal 0. */
public record Position(long entry, int place, long ordinal) implements Comparable<Position> {
    /** The unknown position, which is below all others. */
    static final Position NONE = new Position(-1, 0, 0);

    private static final int PLACES = 1 << 16;
    private static final long LAST_ORDINAL = 0xFFFF_FFFFL;

    /** Reads a position or an index. */
    public static Position of(JsonNode node) {
        String text = node.asText();
        int first = text.indexOf('.');
        int second = text.indexOf('.', first + 1);
        return new Position(
                Long.parseLong(text, 0, first, 10),
                Integer.parseInt(text, first + 1, second < 0 ? text.length() : second, 10),
                second < 0 ? 0 : Long.parseLong(text, second + 1, text.length(), 10));
    }

    /** Reads a position that the program has given. */
    public static Position parse(String text) {
        Position position = text.matches("\\d{1,14}\\.\\d{1,5}(\\.\\d{1,10})?") ? of(TextNode.valueOf(text)) : NONE;
        if (!position.isKnown() || position.place >= PLACES || position.ordinal > LAST_ORDINAL) {
            throw new IllegalArgumentException("'" + text + "' is not a position: write it like 78.3 or 78.3.1");
        }
        return position;
    }

    /** Returns the last position of an entry. */
    public static Position endOf(long entry) {
        return new Position(entry, PLACES - 1, LAST_ORDINAL);
    }

    /** Returns the protocol's spelling, or null for the unknown position. */
    public @Nullable String text() {
        return isKnown() ? entry + "." + place + (ordinal == 0 ? "" : "." + ordinal) : null;
    }

    /** Returns the index of the command. */
    public Position index() {
        return new Position(entry, place, 0);
    }

    /** Returns the last position of the command. */
    public Position endOfCommand() {
        return new Position(entry, place, LAST_ORDINAL);
    }

    Position plus(int commands) {
        return new Position(entry + (place + commands) / PLACES, (place + commands) % PLACES, 0);
    }

    boolean isKnown() {
        return entry >= 0;
    }

    boolean isAfter(Position other) {
        return compareTo(other) > 0;
    }

    Position max(Position other) {
        return isAfter(other) ? this : other;
    }

    @Override
    public int compareTo(Position other) {
        if (entry != other.entry) {
            return Long.compare(entry, other.entry);
        }
        return place != other.place ? Integer.compare(place, other.place) : Long.compare(ordinal, other.ordinal);
    }
}
