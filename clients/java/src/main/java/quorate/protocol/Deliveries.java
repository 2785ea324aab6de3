package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Delivery.Kind;

/** Knows which events have arrived, and where to resume: {@code docs/reference/protocol.md}, §6 and §8. */
final class Deliveries {
    /** The request number of the initial values after a reset or a resume. */
    private static final long EVERYTHING = 0;

    private static final long BY_OTHERS = 1L << 62;

    /** Receives each event once. {@code isItem} marks the topics and values of a bulk of initial values. */
    interface Sink {
        void accept(Delivery event, boolean isItem);
    }

    /** A change of the selections. It is unfinished until its answer and its initial values have arrived. */
    static final class Change {
        private final Runnable done;
        private long request;
        private Position begun = Position.NONE;
        private Position index = Position.NONE;
        /** The initial values of everything take the place of its own. */
        private boolean isCovered;

        private boolean isDelivered;
        /** Only the answer can tell whether the initial values that have arrived include this change. */
        private boolean isUndecided;

        Change(Runnable done) {
            this.done = done;
        }
    }

    Position newest = Position.NONE;
    /** Until everything has arrived anew, there is no position to continue from. */
    boolean isResetting;
    /** The session lacks a topic or a value that the next node would take for granted. */
    boolean needsReset;

    private final Sink sink;
    private final Map<String, KnownTopic> topics = new HashMap<>();
    /** A resume introduces the topics of the present. During a replay, they wait here until their time has come. */
    private final Map<String, KnownTopic> early = new LinkedHashMap<>();

    private final Map<Long, Change> changes = new LinkedHashMap<>();
    private final List<Long> announced = new ArrayList<>();
    private String lineage = "";
    private Position first;
    private Position complete;
    private Position answered = Position.NONE;
    /** The index of the session's first selection, at which a replay ends. */
    private Position selected = Position.NONE;

    private @Nullable Long byOthers;
    private int undecided;
    private boolean hasRawValues;
    private boolean startsInPast;
    private boolean hasInitialValues;
    private boolean owesEverything;
    /** A connection has ended within initial values, and the next one has not sent them yet. */
    private boolean isCut;

    Deliveries(@Nullable Position start, Sink sink) {
        this.sink = sink;
        startsInPast = start != null;
        first = complete = start == null ? Position.NONE : start;
    }

    Map<String, Object> resume(String session, String secret) {
        Position position = isResetting || needsReset ? Position.NONE : complete;
        for (Change change : changes.values()) {
            Position begun = change.begun.isKnown() ? change.begun : first;
            position = position.isAfter(begun) ? begun : position;
        }
        return Json.object(
                "session",
                session,
                "secret",
                secret,
                "lineage",
                lineage,
                "position",
                position.text(),
                "initial_missing",
                owesEverything || isCut || !changes.isEmpty(),
                "replaying",
                isReplaying(),
                "seen",
                answered.max(newest.index()).text(),
                "selected_by_others",
                byOthers);
    }

    void welcome(JsonNode welcome) {
        hasRawValues = Line.allowsRawValues(welcome);
        long applied = welcome.path("last_request").asLong();
        changes.values().forEach(change -> change.isCovered = change.request <= applied);
        if (!welcome.path("lineage").asText().equals(lineage)) {
            // Indexes of another lineage may never be reached in this one.
            lineage = welcome.path("lineage").asText();
            answered = newest = Position.NONE;
        }
        isCut |= !announced.isEmpty() && !changes.isEmpty();
        announced.clear();
        early.clear();
        if (welcome.path("verdict").has("reset")) {
            isResetting = true;
            startsInPast = false;
        }
    }

    void answered(Position index) {
        answered = answered.max(index);
    }

    /** Notes that a change is being sent for the first time. */
    void sent(Change change, long request) {
        change.request = request;
        change.begun = complete;
        changes.put(request, change);
    }

    /** Notes the answer to a change, which is null if the change was refused. */
    void decided(Change change, @Nullable Answer answer) {
        if (answer == null || change.isDelivered) {
            changes.remove(change.request);
        }
        if (answer != null) {
            change.index = answer.index();
            selected = selected.isKnown() ? selected : change.index;
        }
        if (change.isUndecided) {
            undecided--;
            if (answer != null) {
                change.done.run();
            }
        }
    }

    /** Returns whether later events must wait, because a subscription may begin at this point. */
    boolean awaitsAnswer() {
        return undecided > 0;
    }

    boolean isReplaying() {
        return startsInPast && (!selected.isKnown() || selected.isAfter(complete));
    }

    /** Returns whether no initial value is outstanding. */
    boolean isLive() {
        return announced.isEmpty() && !isResetting && !isCut;
    }

    /** Returns whether no part of a command, and no initial value, is outstanding. */
    boolean isWhole() {
        return isLive() && !newest.isAfter(complete);
    }

    /** Returns whether a line shows the end of a command whose last event is not for this session. */
    boolean isWholeBefore(JsonNode line) {
        return isLive()
                && line.has("p")
                && !line.has("events")
                && !line.has("reset")
                && !line.has("lagged")
                && Position.of(line.path("p")).index().isAfter(newest);
    }

    /** Returns false, and does not count the event as received, if the base of a delta is missing. */
    boolean take(JsonNode line) {
        if (line.has("item")) {
            item(line);
            return true;
        }
        if (line.has("bulk_end")) {
            delivered();
            return true;
        }
        Position position = Position.of(line.path("p"));
        if (line.has("events")) {
            if (!complete.isKnown()) {
                newest = complete = first = position;
            }
        } else if (line.has("reset")) {
            reset(position, line.path("reset"));
        } else if (!newest.isAfter(position) || line.has("initial") || line.has("unsub")) {
            return event(position, line);
        }
        return true;
    }

    private boolean event(Position position, JsonNode line) {
        String id = line.path("t").asText();
        KnownTopic topic = early.containsKey(id) ? introduce(id, early.get(id), false) : topics.get(id);
        if (topic != null && position.isAfter(topic.until) && line.has("d") && !hasBase(topic, line)) {
            return false;
        }
        newest = newest.max(position);
        if (line.path("last").asBoolean() || line.has("progress") || line.has("initial")) {
            complete = complete.max(position);
        }
        if (topic == null) {
            happened(line);
        } else if (position.isAfter(topic.until)) {
            value(line.path("transient").asBoolean() ? Kind.MESSAGE : Kind.VALUE, topic, position, line);
        }
        if (!early.isEmpty() && !isReplaying()) {
            new LinkedHashMap<>(early).forEach((key, late) -> introduce(key, late, true));
        }
        return true;
    }

    private static boolean hasBase(KnownTopic topic, JsonNode line) {
        return topic.newest != null && topic.newest.position().index().equals(Position.of(line.path("base")));
    }

    private void reset(Position position, JsonNode reset) {
        newest = complete = first = position;
        lineage = reset.path("lineage").asText();
        topics.clear();
        early.clear();
        announced.clear();
        needsReset = startsInPast = false;
        isResetting = owesEverything = true;
        for (Change change : changes.values()) {
            change.isCovered |= change.index.isKnown() && !change.index.isAfter(position);
            change.begun = Position.NONE;
        }
        sink.accept(new Delivery(Kind.RESET, reset.path("reason").asText()), false);
    }

    private void happened(JsonNode line) {
        if (line.has("sub")) {
            introduce(line.path("sub").path("t").asText(), new KnownTopic(line.path("sub")), false);
        } else if (line.has("unsub")) {
            String reason = line.at("/unsub/reason").asText();
            // Only the present node knows that a topic was unsubscribed for slowness.
            needsReset |= reason.equals("back_pressure");
            early.remove(line.at("/unsub/t").asText());
            KnownTopic topic = topics.remove(line.at("/unsub/t").asText());
            if (topic != null) {
                sink.accept(new Delivery(Kind.UNSUBSCRIBED, topic, reason), false);
            }
        } else if (line.has("lagged")) {
            sink.accept(new Delivery(Kind.LAGGED, line.at("/lagged/skipped").asText()), false);
        } else if (line.has("initial")) {
            announced.add(line.at("/initial/request").asLong());
            if (line.at("/initial/bulk").asLong() == 0 && announced.size() == 1) {
                delivered();
            }
        }
    }

    private void item(JsonNode line) {
        String id = line.path("item").path("t").asText();
        if (topics.containsKey(id)) {
            return;
        }
        var topic = new KnownTopic(line.path("item"));
        if (line.has("v")) {
            // One command can set a topic more than once, and an initial value is the last one.
            Position position = Position.of(line.path("version")).endOfCommand();
            value(Kind.INITIAL_VALUE, introduce(id, topic, true), position, line);
        } else if (hasInitialValues && isReplaying()) {
            early.put(id, topic);
        } else {
            introduce(id, topic, true);
        }
    }

    private KnownTopic introduce(String id, KnownTopic topic, boolean isItem) {
        early.remove(id);
        if (topics.putIfAbsent(id, topic) == null) {
            sink.accept(new Delivery(Kind.SUBSCRIBED, topic, ""), isItem);
        }
        return topic;
    }

    private void value(Kind kind, KnownTopic topic, Position position, JsonNode line) {
        JsonNode content = line.path("v");
        if (line.has("d") && topic.newest != null) {
            content = hasRawValues && topic.type.equals("binary")
                    ? Deltas.ofBytes(topic.newest.content(), line.path("d"))
                    : Deltas.ofText(topic.newest.content(), line.path("d"));
        }
        boolean isAlone = (position.ordinal() == 0 && line.path("last").asBoolean())
                || line.path("single").asBoolean();
        boolean isSkippable = kind == Kind.VALUE && topic.isConflatable && isAlone && !isReplaying();
        var event = new Delivery(kind, topic, content, position, Json.texts(line.path("h")), isSkippable);
        topic.until = position;
        if (kind != Kind.MESSAGE) {
            topic.newest = event;
        }
        sink.accept(event, kind == Kind.INITIAL_VALUE);
    }

    private void delivered() {
        for (long request : announced) {
            Change own = changes.get(request);
            if (request == EVERYTHING) {
                owesEverything = false;
                List.copyOf(changes.values()).stream()
                        .filter(change -> change.isCovered)
                        .forEach(this::delivered);
            } else if (request > BY_OTHERS) {
                byOthers = request - BY_OTHERS;
            } else if (own != null && !own.isCovered) {
                delivered(own);
            }
        }
        announced.clear();
        isResetting &= owesEverything;
        isCut = false;
    }

    private void delivered(Change change) {
        if (change.isDelivered) {
            return;
        }
        change.isDelivered = hasInitialValues = true;
        if (change.index.isKnown()) {
            changes.remove(change.request);
        } else if (change.isCovered) {
            change.isUndecided = true;
            undecided++;
            return;
        }
        change.done.run();
    }
}
