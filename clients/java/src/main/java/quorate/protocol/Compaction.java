package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import quorate.protocol.Delivery.Kind;
import quorate.protocol.Inbox.Entry;

/** Skips values that wait for slow listeners, where the node could have skipped them for a slow session. */
final class Compaction {
    private static final long QUEUED_BYTES_MIN = 2 << 20;
    private static final long AGE_MS_MIN = 1_000;

    private final Session session;
    private boolean isAsking;

    Compaction(Session session) {
        this.session = session;
    }

    void tick() {
        if (isAsking || session.dispatcher.queuedBytes() <= QUEUED_BYTES_MIN) {
            return;
        }
        List<Subscription> slow = session.subscriptions.all.stream()
                .filter(subscription -> subscription.hasSkippable && subscription.inbox.age() > AGE_MS_MIN)
                .toList();
        if (slow.isEmpty()) {
            return;
        }
        // A control client can turn conflation off at any time, so the answer is valid only for earlier events.
        long asked = session.dispatcher.nextOrder();
        var read = new Read(Read.Kind.POLL, "session_info", session.settings.timeout());
        var reply = new CompletableFuture<JsonNode>();
        isAsking = true;
        reply.whenComplete((answer, error) -> {
            isAsking = false;
            if (error == null
                    && !Read.content(answer)
                            .at("/properties/$Conflation")
                            .asText()
                            .equals("off")) {
                slow.forEach(subscription ->
                        subscription.inbox.rewrite(entries -> subscription.hasSkippable = compact(entries, asked)));
            }
        });
        session.readsOf(read.kind()).add(read.line(), read.timeout(), reply);
    }

    /** Drops the replaced values before a place in the order, and returns whether there are later entries. */
    private static boolean compact(Deque<Entry<List<Delivery>>> entries, long before) {
        boolean hasLater = !entries.isEmpty() && entries.getLast().order > before;
        Set<KnownTopic> replaced = new HashSet<>();
        Entry<List<Delivery>> firstGap = null;
        long skipped = 0;
        for (var older = entries.descendingIterator(); older.hasNext(); ) {
            Entry<List<Delivery>> entry = older.next();
            var kept = new ArrayDeque<Delivery>(entry.item.size());
            long survivors = 0;
            for (int at = entry.item.size() - 1; at >= 0; at--) {
                Delivery event = entry.item.get(at);
                boolean isReplaced = event.kind() == Kind.VALUE && !replaced.add(event.topic());
                boolean maySkip = event.isSkippable() && entry.order < before;
                if (event.kind() == Kind.LAGGED || (maySkip && isReplaced)) {
                    skipped += event.kind() == Kind.LAGGED ? Long.parseLong(event.text()) : 1;
                    entry.bytes -= event.bytes();
                    firstGap = entry;
                } else {
                    kept.addFirst(event);
                    survivors += maySkip && !event.topic().hasEnded ? event.bytes() : 0;
                }
            }
            entry.item = List.copyOf(kept);
            entry.counted = entry.bytes - survivors;
        }
        if (firstGap != null) {
            var events = new ArrayDeque<>(firstGap.item);
            events.addFirst(new Delivery(Kind.LAGGED, Long.toString(skipped)));
            firstGap.item = List.copyOf(events);
            firstGap.bytes += events.getFirst().bytes();
        }
        entries.removeIf(entry -> entry.item.isEmpty());
        return hasLater;
    }
}
