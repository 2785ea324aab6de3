package conformance;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import quorate.Client;
import quorate.SessionControl;

/** The calls that act on other sessions. */
final class Controls {
    private Controls() {}

    static SessionControl chosen(Client client, JsonNode call) {
        return call.has("id")
                ? client.sessions().byId(call.path("id").asText())
                : client.sessions().byFilter(call.path("filter").asText());
    }

    static CompletableFuture<Integer> apply(SessionControl sessions, JsonNode call) {
        if (call.has("close")) {
            return sessions.close();
        } else if (call.has("subscribe")) {
            return sessions.subscribe(call.path("subscribe").asText());
        } else if (call.has("unsubscribe")) {
            return sessions.unsubscribe(call.path("unsubscribe").asText());
        } else if (call.has("properties")) {
            return sessions.setProperties(Arguments.texts(call.path("properties")));
        } else if (call.has("conflation")) {
            String name = call.path("conflation").asText().toUpperCase(Locale.ROOT);
            return sessions.setConflation(SessionControl.Conflation.valueOf(name));
        }
        return sessions.changeRoles(roles(call.path("remove_roles")), roles(call.path("add_roles")));
    }

    private static List<String> roles(JsonNode list) {
        return list.valueStream().map(JsonNode::asText).toList();
    }
}
