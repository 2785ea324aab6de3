package quorate;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Collections;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Inbox;
import quorate.protocol.Json;
import quorate.protocol.Position;
import quorate.protocol.Session;

/** Joins a list of sessions to the events that follow it in the log. */
final class SessionWatch {
    private static final int HISTORY_PURGED = 312;
    private static final int OUTDATED = -1;

    private final Channel channel;
    private final String filter;
    private final Inbox<SessionEvent> inbox;
    private NavigableMap<String, Long> listedAt = new TreeMap<>();
    private @Nullable String after;
    private int generation;

    private SessionWatch(Channel channel, String filter) {
        this.channel = channel;
        this.filter = filter;
        inbox = new Inbox<>(channel.session);
    }

    static CompletableFuture<Feed<SessionEvent>> open(Channel channel, String filter) {
        var watch = new SessionWatch(channel, filter);
        return new Feed<SessionEvent>(channel.session, watch.inbox, event -> event)
                .after(channel.threads.blocking(() -> {
                    watch.list(null);
                    channel.threads.onWorker(watch::run);
                    return true;
                }));
    }

    private void run() {
        try {
            follow();
            inbox.close(null);
        } catch (RuntimeException | Error error) {
            inbox.fail(error);
        }
    }

    /** Asks for further events only when the program has taken the former ones. */
    private void follow() {
        while (true) {
            CompletableFuture.anyOf(inbox.emptied(), session().ended)
                    .exceptionally(error -> false)
                    .join();
            if (inbox.ended.isDone()) {
                return;
            }
            boolean isCurrent = generation == session().generation();
            try {
                if (isCurrent) {
                    poll();
                } else {
                    // After a restore, the old position belongs to another log.
                    var own = SessionInfo.of(Failures.await(channel.query("session_info")));
                    list(new SessionEvent(SessionEvent.Kind.RESET, own, 0));
                }
            } catch (QuorateException error) {
                if (session().isClosing()) {
                    Failures.await(session().ended);
                    return;
                }
                if (error.code() == HISTORY_PURGED
                        || (isCurrent && generation != session().generation())) {
                    generation = OUTDATED;
                } else if (!channel.isPassing(error)) {
                    throw error;
                }
                channel.pause().join();
            }
        }
    }

    private Session session() {
        return channel.session;
    }

    private void list(@Nullable SessionEvent reset) {
        int listedIn = channel.session.generation();
        SessionList list = Failures.await(SessionList.read(channel, filter));
        listedAt = list.readAt();
        after = Position.endOf(Collections.min(listedAt.values())).text();
        generation = listedIn;
        if (reset != null) {
            inbox.put(reset);
        }
        list.sessions().forEach(info -> inbox.put(new SessionEvent(SessionEvent.Kind.PRESENT, info, 0)));
    }

    private void poll() {
        var polling = channel.poll(
                waitMs -> Json.variant("session_events", "after", after, "filter", filter, "wait_ms", waitMs));
        if (Failures.await(CompletableFuture.anyOf(polling, inbox.ended)) instanceof JsonNode page
                && page.has("next")
                && generation == session().generation()) {
            after = page.path("next").asText();
            for (JsonNode line : page.path("events")) {
                SessionEvent event = SessionEvent.of(line);
                if (Position.of(line.path("position")).entry()
                        > listedAt.ceilingEntry(event.session().id()).getValue()) {
                    inbox.put(event);
                }
            }
        }
    }
}
