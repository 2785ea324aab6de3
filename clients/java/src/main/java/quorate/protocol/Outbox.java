package quorate.protocol;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.LongConsumer;
import org.jspecify.annotations.Nullable;
import quorate.QuorateException;

/** The unanswered commands of a session. A command keeps its number on every connection, so it is applied once. */
final class Outbox {
    /** A node keeps 128 KiB of answers, and the answer to a removal can have a path of 1 KiB. */
    private static final int ACKED_STEP = 64;

    /**
     * The effect of a command that {@code endsWithSession} can safely be repeated in a new session. {@code numbered}
     * learns its number just before it is first sent.
     */
    record Command(
            Line line,
            long deadline,
            boolean endsWithSession,
            CompletableFuture<Answer> answer,
            LongConsumer numbered) {
        Command(Line line, long deadline, boolean endsWithSession, CompletableFuture<Answer> answer) {
            this(line, deadline, endsWithSession, answer, number -> {});
        }
    }

    /** The lowest unanswered number. */
    long first = 1;

    private final Session session;
    /** These commands have no number yet, so that a cancelled one leaves no gap. */
    private final Deque<Command> waiting = new ArrayDeque<>();

    private final Map<Long, Command> sent = new HashMap<>();
    private long cursor = 1;
    private long earliestDeadline = Long.MAX_VALUE;
    private int window;
    private @Nullable Future<?> pause;

    Outbox(Session session) {
        this.session = session;
    }

    void add(Command command) {
        waiting.add(command);
        earliestDeadline = Math.min(earliestDeadline, command.deadline());
        flush();
    }

    void addFirst(Command command) {
        waiting.addFirst(command);
    }

    boolean isEmpty() {
        return sent.isEmpty() && waiting.isEmpty();
    }

    void attach(int inFlightMax) {
        window = inFlightMax;
        cursor = first;
        proceed();
    }

    /** Answers arrive in order, but a command that was sent twice may get two. */
    void answer(Link link, long number, Answer answer) {
        Command command = number == first ? sent.remove(number) : null;
        if (command == null) {
            return;
        }
        if (++first % ACKED_STEP == 0) {
            link.send("{\"acked_below\":" + first + "}");
        }
        if (answer.line().has("refused")) {
            command.answer().completeExceptionally(Failures.of(answer.line().path("refused")));
        } else {
            command.answer().complete(answer);
        }
        flush();
    }

    void throttle(long from, long milliseconds) {
        cursor = Math.min(cursor, from);
        if (pause == null) {
            pause = session.threads().after(milliseconds, this::proceed);
        }
    }

    void proceed() {
        if (pause != null) {
            pause.cancel(false);
            pause = null;
        }
        flush();
    }

    void expire(long now) {
        if (now >= earliestDeadline) {
            earliestDeadline = Long.MAX_VALUE;
            sent.values().forEach(command -> expire(command, now, true));
            waiting.forEach(command -> expire(command, now, false));
            waiting.removeIf(command -> command.answer().isDone());
        }
    }

    private void expire(Command command, long now, boolean isSent) {
        if (command.deadline() > now) {
            earliestDeadline = Math.min(earliestDeadline, command.deadline());
        } else if (!command.answer().isDone()) {
            String text =
                    "no answer within the timeout; the change " + (isSent ? "may still be applied" : "was not sent");
            command.answer().completeExceptionally(Failures.of(Failures.DEADLINE, text, isSent, null));
        }
    }

    /** Prepares for a new session. Only the commands whose outcome is unknown fail. */
    void restart(QuorateException end) {
        for (Command command : new TreeMap<>(sent).descendingMap().values()) {
            if (command.endsWithSession()) {
                waiting.addFirst(command);
            } else {
                command.answer().completeExceptionally(Failures.after(end, true));
            }
        }
        sent.clear();
        first = cursor = 1;
    }

    void fail(QuorateException end) {
        restart(end);
        while (!waiting.isEmpty()) {
            waiting.remove().answer().completeExceptionally(Failures.after(end, false));
        }
    }

    void flush() {
        // A hello has told the next node whether a selection is unfinished, which must remain true.
        Link link = session.search.isGreeting() ? null : session.link;
        cursor = Math.max(cursor, first);
        while (link != null && pause == null && !session.isHeld && cursor < first + window) {
            Command command = sent.get(cursor);
            if (command == null) {
                command = waiting.poll();
                if (command == null) {
                    return;
                }
                if (command.answer().isDone()) {
                    continue;
                }
                sent.put(cursor, command);
                command.numbered().accept(cursor);
            }
            link.send(command.line().within("{\"n\":" + cursor++ + ",\"command\":"));
        }
    }
}
