package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayDeque;
import java.util.Queue;
import org.jspecify.annotations.Nullable;

/**
 * Processes a session's event lines while its listeners have room, and reports to the node how far it has come. The
 * other lines never wait, so a slow listener delays no answer and no heartbeat.
 */
final class EventFlow {
    private static final long SEEN_MS = 20;
    private static final long QUEUED_BYTES_MAX = 4 << 20;

    Deliveries deliveries;
    /** The position after which the events of the first session begin. */
    @Nullable
    Position start;
    /** After a missing base, the next connection has no deltas, so that it cannot fail at the same event. */
    boolean wantsDeltas;

    private final Session session;
    private final Subscriptions subscriptions;
    /** The lines that wait for room. The node stops after 1 MiB of them, because they are not reported. */
    private final Queue<Line> held = new ArrayDeque<>();

    private boolean isReportDue;

    EventFlow(Session session, Subscriptions subscriptions, @Nullable Position start) {
        this.session = session;
        this.subscriptions = subscriptions;
        this.start = start;
        wantsDeltas = start == null;
        deliveries = new Deliveries(start, subscriptions::route);
    }

    void welcome(JsonNode welcome) {
        deliveries.welcome(welcome);
        wantsDeltas = start == null;
    }

    /** The next connection sends the held lines again. */
    void detach() {
        held.clear();
    }

    void forgetSession() {
        start = null;
        deliveries = new Deliveries(null, subscriptions::route);
        subscriptions.suspend();
    }

    boolean isHeldBack() {
        return !held.isEmpty();
    }

    /** Returns false if the connection must be replaced. */
    boolean take(JsonNode line, Line text) {
        if (held.isEmpty() && mayProceed()) {
            return process(line);
        }
        held.add(text);
        return true;
    }

    /** Processes held lines while there is room. Returns false if the connection must be replaced. */
    boolean proceed() {
        while (!held.isEmpty() && mayProceed()) {
            if (!process(LineParser.parse(held.remove()))) {
                return false;
            }
        }
        return true;
    }

    private boolean mayProceed() {
        // The code that waits for a subscription may be the only one that could make room for its initial values.
        long limit = Math.max(QUEUED_BYTES_MAX, subscriptions.isAnyOpening() ? session.settings.bufferBytes() : 0);
        return !deliveries.awaitsAnswer() && session.dispatcher.hasRoom(limit);
    }

    private boolean process(JsonNode line) {
        if (subscriptions.hasOpenBatch() && deliveries.isWholeBefore(line)) {
            subscriptions.endBatches();
        }
        if (!deliveries.take(line)) {
            wantsDeltas = false;
            return false;
        }
        subscriptions.settle();
        if (!isReportDue) {
            isReportDue = true;
            session.threads().after(SEEN_MS, this::report);
        }
        return true;
    }

    private void report() {
        isReportDue = false;
        if (session.link != null && deliveries.newest.isKnown()) {
            session.link.send("{\"seen\":\"" + deliveries.newest.text() + "\"}");
        }
    }
}
