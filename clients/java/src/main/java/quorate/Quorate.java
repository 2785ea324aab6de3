package quorate;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Addresses;
import quorate.protocol.Failures;
import quorate.protocol.Identity;
import quorate.protocol.Json;
import quorate.protocol.Login;
import quorate.protocol.Position;
import quorate.protocol.Result;
import quorate.protocol.Session;
import quorate.protocol.Settings;
import quorate.protocol.Threads;

/**
 * The options of a client. Start with {@link #builder()}.
 *
 * <pre>{@code
 * try (Client client = Quorate.builder().addresses("https://n1.example:7403").password("ann", secret).connect()) {
 *     client.set("plant/7/state", "on").join();
 * }
 * }</pre>
 */
public final class Quorate {
    private final Map<String, Object> hello = new HashMap<>();
    private final Map<String, String> properties = new HashMap<>();
    private List<URI> urls = List.of();
    private Identity identity = Identity.anonymous();
    private @Nullable SSLContext tls;
    private Duration timeout = Duration.ofSeconds(30);
    private long bufferBytes = Math.min(256 << 20, Runtime.getRuntime().maxMemory() / 4);
    private boolean renewsSession = true;
    private ObjectMapper mapper = Value.DEFAULT_MAPPER;
    private @Nullable Position start;
    private @Nullable Consumer<SessionState> listener;

    private Quorate() {}

    /** Returns the default options. A builder can connect several clients, but is not thread-safe. */
    public static Quorate builder() {
        return new Quorate();
    }

    /** Sets the URLs of the web ports of some nodes. The client learns the other nodes. */
    public Quorate addresses(String... addresses) {
        return addresses(List.of(addresses));
    }

    /** Sets the URLs of the web ports of some nodes. An element can be a list with commas. */
    public Quorate addresses(Collection<String> addresses) {
        urls = addresses.stream()
                .flatMap(list -> Arrays.stream(list.split(",")))
                .map(Addresses::parse)
                .toList();
        return this;
    }

    /** Logs in with a password. */
    public Quorate password(String principal, String password) {
        identity = Identity.password(principal, password);
        return this;
    }

    /** Logs in with one token. The client ends when the token expires. */
    public Quorate token(String token) {
        identity = Identity.token(() -> token, false);
        return this;
    }

    /** Logs in with tokens of one user. The source is called for each new session, and before a token expires. */
    public Quorate token(Callable<String> source) {
        identity = Identity.token(source, true);
        return this;
    }

    /** Trusts only the CAs in this PEM or DER file, such as the cluster's {@code ca.pem}. */
    public Quorate ca(Path file) {
        return tls(TrustedCa.read(file));
    }

    /** Uses this TLS context, for example for a client certificate. */
    public Quorate tls(SSLContext context) {
        tls = requireNonNull(context, "the TLS context is null");
        return this;
    }

    /** Proposes a session property, such as {@code $ClientId}. */
    public Quorate property(String name, String value) {
        Json.write(Map.of(name, value));
        properties.put(name, value);
        return this;
    }

    /**
     * Converts the JSON values that the client writes and reads with this mapper, which is not changed. The default
     * mapper knows {@code java.time} and {@code Optional}, and ignores unknown fields.
     */
    public Quorate mapper(ObjectMapper own) {
        String format = own.getFactory().getFormatName();
        if (!JsonFactory.FORMAT_NAME_JSON.equals(format)) {
            throw new IllegalArgumentException(
                    "the mapper writes " + format + ", not JSON: pass its bytes as binary values instead");
        }
        mapper = own;
        return this;
    }

    /** Limits connecting and each call, except for the wait for a lock. The default is 30 s. */
    public Quorate timeout(Duration limit) {
        timeout = Options.checkedTimeout(limit);
        return this;
    }

    /** Sets how long the session survives a disconnection. The default is 60 s. */
    public Quorate reconnectTimeout(Duration limit) {
        return duration("reconnect_timeout_ms", "reconnectTimeout", limit, 0, Integer.MAX_VALUE);
    }

    /** Sets how long a node keeps a silent connection, from 2 s to the default of 60 s. */
    public Quorate silenceTimeout(Duration limit) {
        return duration("silence_ms", "silenceTimeout", limit, 2_000, 60_000);
    }

    /** Fixes the interval of heartbeats, which is otherwise 2 s, and 10 s while a session is idle. */
    public Quorate heartbeat(Duration interval) {
        return duration("beat_ms", "heartbeat", interval, 250, 60_000);
    }

    /** Sets whether a new session replaces one that has expired or was lost in a restore. The default is true. */
    public Quorate renewSession(boolean renews) {
        renewsSession = renews;
        return this;
    }

    /**
     * Limits the unanswered calls, and the current values of each subscription. The default is 256 MiB, or a quarter of
     * the heap if that is less.
     */
    public Quorate bufferBytes(long bytes) {
        if (bytes < 8 << 20) {
            throw new IllegalArgumentException("bufferBytes is " + bytes + ", but must be at least 8 MiB");
        }
        bufferBytes = bytes;
        return this;
    }

    /**
     * Makes the client's first subscription replay the events after a position, instead of beginning with the current
     * values. If the log no longer has them, it begins with an {@link Event.Reset} and the current values.
     *
     * @param position an {@link Event.Update#position()}, or {@code "start"} for the beginning of the log
     */
    public Quorate startFrom(String position) {
        start = Position.parse(position.equals("start") ? "0.0" : position);
        return this;
    }

    /** Replays the events after the change with this version, as {@link #startFrom(String)} does. */
    public Quorate startFrom(Version version) {
        start = Position.parse(version.toString()).endOfCommand();
        return this;
    }

    /** Reports the changes of the client's session, one at a time and in order. */
    public Quorate onStateChange(Consumer<SessionState> stateListener) {
        listener = stateListener;
        return this;
    }

    /**
     * Opens a session, and blocks until then.
     *
     * @throws QuorateException if the login is refused, or no node answers within the timeout
     */
    public Client connect() {
        return Failures.await(connectAsync());
    }

    /** Opens a session. */
    public CompletableFuture<Client> connectAsync() {
        if (urls.isEmpty()) {
            throw new IllegalArgumentException("no address is set: call addresses(\"https://n1.example:7403\")");
        }
        if (tls != null && !urls.stream().allMatch(Addresses::isEncrypted)) {
            throw new IllegalArgumentException(
                    "TLS is configured, but an address is not encrypted: begin each with https://");
        }
        var threads = new Threads(tls);
        var settings = new Settings(
                threads,
                new Addresses(urls),
                Map.copyOf(hello),
                Map.copyOf(properties),
                timeout,
                bufferBytes,
                renewsSession,
                mapper);
        var client = new Client(new Login(new Session(settings, start), identity.copy()), listener);
        return Result.opening(threads, threads.blocking(client::open), Client::close);
    }

    private Quorate duration(String field, String option, Duration given, long leastMs, long mostMs) {
        if (given.toMillis() < leastMs || given.toMillis() > mostMs) {
            throw new IllegalArgumentException(option + " is " + given.toMillis() + " ms, but must be between "
                    + leastMs + " and " + mostMs + " ms");
        }
        hello.put(field, given.toMillis());
        return this;
    }
}
