package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** The URLs of a cluster's nodes, which the sessions of a client share. Only the loop uses an instance. */
public final class Addresses {
    private static final int LEARNED_MAX = 64;

    private final List<URI> given;
    private final Set<URI> learned = new LinkedHashSet<>();
    private @Nullable URI lastServing;

    public Addresses(List<URI> given) {
        this.given = List.copyOf(given);
    }

    /** Returns the URL of the WebSocket at a node's address. */
    public static URI parse(String address) {
        if (address.contains("@")) {
            throw new IllegalArgumentException("an address contains credentials: pass them to password()");
        }
        String advice = "'" + address + "' is not the address of a node: write it like https://n1.example:7403";
        try {
            var url = new URI(address.strip());
            String scheme =
                    String.valueOf(url.getScheme()).toLowerCase(Locale.ROOT).replace("http", "ws");
            if (url.getHost() == null && String.valueOf(url.getRawAuthority()).contains("_")) {
                throw new IllegalArgumentException("Java cannot connect to '" + address
                        + "', because its host name has an underscore: use an alias without one, or the IP address");
            }
            if (!Set.of("ws", "wss").contains(scheme) || url.getHost() == null || url.getPort() > 65_535) {
                throw new IllegalArgumentException(advice);
            }
            return new URI(scheme + "://" + url.getRawAuthority()
                    + url.getRawPath().replaceFirst("(/v1(/ws)?)?/*$", "") + "/v1/ws");
        } catch (URISyntaxException error) {
            throw new IllegalArgumentException(advice, error);
        }
    }

    /** Returns whether a URL uses TLS. */
    public static boolean isEncrypted(URI url) {
        return url.getScheme().equals("wss");
    }

    /** A new session starts with a node that has just worked. */
    List<URI> all() {
        var all = new LinkedHashSet<URI>();
        if (lastServing != null) {
            all.add(lastServing);
        }
        all.addAll(given);
        all.addAll(learned);
        return new ArrayList<>(all);
    }

    void serves(URI url) {
        lastServing = url;
    }

    void learn(JsonNode answer) {
        for (JsonNode node : answer.path("nodes")) {
            try {
                URI url = parse(node.path("address").asText());
                // Credentials are sent without encryption only if the program has given such an address.
                if (isEncrypted(url) || !given.stream().allMatch(Addresses::isEncrypted)) {
                    learned.remove(url);
                    learned.add(url);
                }
            } catch (IllegalArgumentException error) {
                Threads.LOG.log(Level.DEBUG, "a node has advertised an unusable address", error);
            }
            if (learned.size() > LEARNED_MAX) {
                learned.remove(learned.iterator().next());
            }
        }
    }
}
