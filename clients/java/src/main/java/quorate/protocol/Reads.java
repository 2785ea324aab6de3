package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import quorate.QuorateException;

/** The unanswered reads of one kind in a session. */
final class Reads {
    /** A record would hash the whole line. */
    private static final class Pending {
        final Line line;
        final CompletableFuture<JsonNode> reply;

        Pending(Line line, CompletableFuture<JsonNode> reply) {
            this.line = line;
            this.reply = reply;
        }
    }

    final Read.Kind kind;

    private final Session session;
    /** Includes the reads that wait for a retry. */
    private final Set<Pending> open = new HashSet<>();

    private final Set<Pending> waiting = new LinkedHashSet<>();
    private final Map<Long, Pending> sent = new LinkedHashMap<>();

    Reads(Session session, Read.Kind kind) {
        this.session = session;
        this.kind = kind;
    }

    void add(Line line, Duration timeout, CompletableFuture<JsonNode> reply) {
        var read = new Pending(line, reply);
        Future<?> timer = session.threads().after(timeout.toMillis(), () -> {
            int code = kind == Read.Kind.REQUEST && sent.containsValue(read)
                    ? Failures.REQUEST_TIMEOUT
                    : Failures.DEADLINE;
            reply.completeExceptionally(Failures.of(code, "no answer within " + timeout.toMillis() + " ms"));
        });
        open.add(read);
        waiting.add(read);
        reply.whenComplete((answer, error) -> session.threads().onLoop(() -> {
            timer.cancel(false);
            open.remove(read);
            waiting.remove(read);
        }));
        flush();
    }

    boolean awaitsAnswer() {
        return !sent.isEmpty();
    }

    void answer(long number, JsonNode reply) {
        Pending read = sent.remove(number);
        if (read == null) {
            return;
        }
        JsonNode refusal = reply.path("answer").path("refused");
        if (refusal.isMissingNode()) {
            read.reply.complete(reply);
        } else if (refusal.has("retry_ms") && kind != Read.Kind.LOGIN) {
            session.threads().after(refusal.path("retry_ms").asLong(), () -> {
                waiting.add(read);
                flush();
            });
        } else {
            read.reply.completeExceptionally(Failures.of(refusal));
        }
        flush();
    }

    void detach() {
        for (Pending read : sent.values()) {
            if (kind == Read.Kind.REQUEST) {
                read.reply.completeExceptionally(Failures.of(
                        Failures.REQUEST_LOST, "the connection was lost; the request may have been received"));
            } else {
                waiting.add(read);
            }
        }
        sent.clear();
    }

    void fail(QuorateException end) {
        List.copyOf(open).forEach(read -> read.reply.completeExceptionally(Failures.after(end, false)));
    }

    void flush() {
        Link link = session.link;
        while (link != null
                && (kind == Read.Kind.LOGIN || kind == Read.Kind.POLL || !session.isHeld)
                && sent.size() < kind.inFlightMax
                && !waiting.isEmpty()) {
            Pending read = waiting.iterator().next();
            waiting.remove(read);
            if (!read.reply.isDone()) {
                long number = ++session.lastRead;
                sent.put(number, read);
                link.send(read.line.within("{\"r\":" + number + ",\"read\":"));
            }
        }
    }
}
