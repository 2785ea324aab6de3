package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** A topic that the session is subscribed to. The loop owns the fields that change. */
public final class KnownTopic {
    /** Stands for the topic in events that have none. */
    static final KnownTopic NONE = new KnownTopic(MissingNode.getInstance());

    public final String path;
    public final String type;
    public final Map<String, String> properties;

    final boolean retainsValues;
    final boolean isConflatable;
    /** The subscriptions whose selectors match, including those that are opening or closing. */
    final List<Subscription> routes = new ArrayList<>(1);

    /** Values up to this position have arrived. */
    Position until = Position.NONE;
    /** The newest value that is not a message. It is the base of the next delta. */
    @Nullable
    Delivery newest;

    boolean isFallback;
    boolean hasEnded;
    /** The value was dropped, because only a subscription that exceeds its limit has asked for it. */
    boolean lacksValue;

    KnownTopic(JsonNode introduction) {
        path = introduction.path("path").asText();
        type = introduction.path("type").asText();
        properties = Json.texts(introduction.path("properties"));
        retainsValues = !has("DONT_RETAIN_VALUE", "true");
        isConflatable = retainsValues
                && !has("TIME_SERIES", "true")
                && !has("CONFLATION", "off")
                && !has("CONFLATION", "unsubscribe");
    }

    /** Queued events still refer to the topic, and must not keep its value alive. */
    void end() {
        hasEnded = true;
        newest = null;
    }

    private boolean has(String property, String value) {
        return value.equals(properties.get(property));
    }
}
