package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** A query with its options. */
public record Read(Kind kind, Object query, Duration timeout, @Nullable String level, @Nullable String atLeast) {
    /** Each kind has its own share of the reads that a node allows, so that slow kinds do not delay the others. */
    public enum Kind {
        QUERY(28),
        /**
         * The node holds the read back until it has news. It passes while calls are held, because a handler may have to
         * decide on its own client's token.
         */
        POLL(32),
        /** A request to another client is never repeated. A node counts requests separately. */
        REQUEST(64),
        /** The read passes while the calls of the program are held, and ends with its session. */
        LOGIN(2);

        final int inFlightMax;

        Kind(int inFlightMax) {
            this.inFlightMax = inFlightMax;
        }
    }

    /** Makes a read of the node's own state. */
    public Read(Kind kind, Object query, Duration timeout) {
        this(kind, query, timeout, null, null);
    }

    /** Returns the content of a reply's answer. */
    public static JsonNode content(JsonNode reply) {
        JsonNode answer = reply.path("answer");
        return answer.isObject() ? answer.elements().next() : answer;
    }

    Line line() {
        return Json.line(Json.object(
                "level",
                level,
                "at_least",
                atLeast,
                "deadline_ms",
                Math.min(timeout.toMillis(), Integer.MAX_VALUE),
                "query",
                query));
    }
}
