package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import java.net.URI;
import java.net.http.WebSocketHandshakeException;
import java.security.cert.CertificateException;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;
import quorate.QuorateException;

/** Finds a node for a session: connections in parallel, but one hello at a time. */
final class Search {
    private static final long STAGGER_MS = 300;
    /** A resume tries the failed node last, and the others may be busy with a fleet. */
    private static final long RESUME_STAGGER_MS = 2_000;

    private static final long PAUSE_MS_MIN = 50;
    private static final long PAUSE_MS_MAX = 1_000;
    private static final Set<Integer> ENDED = Set.of(Failures.NO_SUCH_SESSION, Failures.WRONG_SECRET, Failures.EXPIRED);

    JsonNode welcome = MissingNode.getInstance();
    /** Whether the last refusal came from the cluster and lineage of the session. */
    boolean isOwnRefusal;

    boolean isNeeded;

    private final Session session;
    private final Settings settings;
    private final Map<URI, Link> attempts = new HashMap<>();
    private final Map<URI, QuorateException> failures = new LinkedHashMap<>();
    private final Set<URI> unreachable = new HashSet<>();
    private final Queue<URI> round = new ArrayDeque<>();
    private final Queue<Link> opened = new ArrayDeque<>();
    /** The secret of the newest welcome, and the secret that was sent for it. */
    private final Deque<String> secrets = new ArrayDeque<>();

    private @Nullable Link greeted;
    private @Nullable Link newest;
    private @Nullable URI lastServing;
    private Future<?> timer = new CompletableFuture<>();
    private long pauseMs;

    Search(Session session, Settings settings) {
        this.session = session;
        this.settings = settings;
    }

    void start() {
        if (!isNeeded) {
            isNeeded = true;
            pauseMs = PAUSE_MS_MIN;
            beginRound();
        }
    }

    void stop() {
        isNeeded = false;
        timer.cancel(false);
        attempts.values().forEach(Link::abort);
        attempts.clear();
        opened.clear();
        greeted = null;
    }

    /** What a hello says must remain true until its answer, so the old connection is not read meanwhile. */
    boolean isGreeting() {
        return greeted != null;
    }

    QuorateException timeout() {
        String reasons = settings.addresses().all().stream()
                .map(url -> url + ": "
                        + (failures.containsKey(url)
                                ? Objects.toString(
                                        mistake(failures.get(url)),
                                        failures.get(url).getMessage())
                                : "no answer"))
                .collect(Collectors.joining("; "));
        String text = "could not open a session within " + settings.timeout().toMillis() + " ms: " + reasons;
        return Failures.of(
                Failures.DEADLINE,
                text,
                false,
                failures.values().stream().findFirst().orElse(null));
    }

    static long jittered(long milliseconds) {
        return ThreadLocalRandom.current().nextLong(milliseconds / 2, milliseconds + 1);
    }

    private void beginRound() {
        List<URI> urls = settings.addresses().all();
        if (lastServing != null) {
            // When a node ends, all others get a part of its sessions.
            urls.remove(lastServing);
            Collections.shuffle(urls);
            urls.add(lastServing);
        }
        round.clear();
        round.addAll(urls);
        dialNext();
    }

    private void dialNext() {
        round.removeIf(url -> attempts.containsKey(url) || (session.link != null && session.link.url.equals(url)));
        if (round.isEmpty()) {
            newest = null;
            pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX);
            schedule(jittered(pauseMs), this::beginRound);
            return;
        }
        var link = new Link(settings, round.remove());
        newest = link;
        attempts.put(link.url, link);
        link.onChange = () -> changed(link);
        link.open(settings.threads().pools.dialer);
        schedule(lastServing == null ? STAGGER_MS : jittered(RESUME_STAGGER_MS), this::dialNext);
    }

    private void schedule(long milliseconds, Runnable step) {
        timer.cancel(false);
        timer = settings.threads().after(milliseconds, step);
    }

    private void changed(Link link) {
        if (!link.lines.isEmpty()) {
            try {
                answered(link, LineParser.parse(link.lines.remove()));
            } catch (RuntimeException error) {
                failed(link, Failures.of(Failures.MALFORMED, "the answer is not from a Quorate node", false, error));
            }
        } else if (link.end != null) {
            failed(link, link.end);
        } else {
            opened.add(link);
            greetNext();
        }
    }

    private void greetNext() {
        if (greeted != null || opened.isEmpty()) {
            return;
        }
        Link link = opened.remove();
        greeted = link;
        link.send(session.hello(secrets.peekFirst()));
        // A node that has a hello is alive, however busy. Another connection would only add to the load.
        newest = link;
        schedule(RESUME_STAGGER_MS, this::dialNext);
        settings.threads().after(Dialer.ATTEMPT_MS, () -> {
            if (link.equals(greeted)) {
                failed(link, Failures.of(Failures.DEADLINE, "the hello was not answered"));
            }
        });
    }

    private void answered(Link link, JsonNode line) {
        if (!line.has("welcome")) {
            refused(link, line.has("close") ? line.path("close") : line.required("refused"));
            return;
        }
        welcome = line.path("welcome");
        secrets.addFirst(welcome.path("secret").asText());
        if (secrets.size() > 2) {
            secrets.removeLast();
        }
        lastServing = link.url;
        settings.addresses().learn(welcome);
        settings.addresses().serves(link.url);
        failures.clear();
        unreachable.clear();
        attempts.remove(link.url);
        stop();
        session.welcomed(link, welcome);
    }

    private void refused(Link link, JsonNode refusal) {
        QuorateException error = Failures.of(refusal);
        settings.addresses().learn(refusal);
        failures.put(link.url, error);
        unreachable.remove(link.url);
        // A node of another lineage may not know the session.
        isOwnRefusal = Stream.of("cluster", "lineage")
                .allMatch(key -> refusal.path(key).equals(welcome.path(key)));
        boolean isFinal = secrets.isEmpty()
                ? !Failures.isTransient(error.code())
                : ENDED.contains(error.code())
                        && (isOwnRefusal || settings.addresses().all().stream().allMatch(this::confirmsEnd));
        if (isFinal && error.code() == Failures.WRONG_SECRET && secrets.size() > 1) {
            secrets.removeFirst();
            failures.clear();
        } else if (isFinal) {
            session.fail(error);
            return;
        }
        giveUp(link, Math.min(refusal.path("retry_ms").asLong(), PAUSE_MS_MAX));
    }

    private boolean confirmsEnd(URI url) {
        QuorateException failure = failures.get(url);
        return unreachable.contains(url) ? settings.renewsSession() : failure != null && ENDED.contains(failure.code());
    }

    private void failed(Link link, QuorateException error) {
        failures.put(link.url, error);
        unreachable.add(link.url);
        String mistake = mistake(error);
        if (mistake != null
                && session.id().isEmpty()
                && settings.addresses().all().stream().allMatch(url -> mistake(failures.get(url)) != null)) {
            session.fail(Failures.of(Failures.NONE, link.url + ": " + mistake, false, error.getCause()));
        } else {
            giveUp(link, 0);
        }
    }

    /** Describes a failure that no later attempt can avoid, because the program's options are wrong. */
    private static @Nullable String mistake(@Nullable Throwable error) {
        if (error instanceof CertificateException) {
            return "the certificate is not trusted: check the host name, and pass the cluster's CA to ca()";
        }
        if (error instanceof WebSocketHandshakeException refused
                && refused.getResponse().headers().allValues("Quorate-Error").contains("tls-required")) {
            return "this port uses TLS: begin the address with https://";
        }
        if (error instanceof SSLException && String.valueOf(error.getMessage()).contains("plaintext")) {
            return "this port does not use TLS: configure TLS on the node, or begin the address with http://";
        }
        return error == null ? null : mistake(error.getCause());
    }

    private void giveUp(Link link, long retryMs) {
        link.abort();
        opened.remove(link);
        settings.threads().after(retryMs, () -> attempts.remove(link.url, link));
        if (link.equals(greeted)) {
            greeted = null;
            session.readLines();
        }
        greetNext();
        if (isNeeded && link.equals(newest)) {
            dialNext();
        }
    }
}
