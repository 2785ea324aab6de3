package quorate.protocol;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** The handlers and the will, whose commands each new session repeats. The loop owns the state. */
final class Registrations {
    /** A session has one will, so this registration replaces the former one. */
    private static final String WILL = "{\"set_will\"";

    private final Session session;
    /** Each command has the receiver of its refusal. */
    private final Map<String, Consumer<Throwable>> commands = new LinkedHashMap<>();

    private final List<CompletableFuture<Answer>> answers = new ArrayList<>();

    Registrations(Session session) {
        this.session = session;
    }

    void add(String command, Consumer<Throwable> refused) {
        if (command.startsWith(WILL)) {
            wills().forEach(this::remove);
        }
        commands.put(command, refused);
    }

    void remove(String command) {
        commands.remove(command);
        session.retries.cancel(command);
    }

    /** The session has ended, and its registrations with it. */
    void suspend() {
        answers.forEach(answer -> answer.cancel(false));
        answers.clear();
    }

    /** Registers everything in the new session, ahead of the calls that have waited for it. */
    void restore() {
        commands.keySet().forEach(command -> session.outbox.addFirst(repetition(command)));
    }

    private List<String> wills() {
        return commands.keySet().stream()
                .filter(known -> known.startsWith(WILL))
                .toList();
    }

    private void repeat(String command) {
        session.outbox.add(repetition(command));
    }

    private Outbox.Command repetition(String command) {
        var answer = new CompletableFuture<Answer>();
        answers.add(answer);
        answer.whenComplete((accepted, error) -> {
            if (error == null) {
                accepted(command);
            } else if (!answer.isCancelled()) {
                refused(command, error);
            }
        });
        return new Outbox.Command(new Line(command), Long.MAX_VALUE, true, answer);
    }

    private void accepted(String command) {
        session.retries.accepted(command);
        if (command.startsWith(WILL) && !commands.containsKey(command)) {
            // The retry has replaced a newer will, which was unanswered when the retry was sent.
            wills().forEach(this::repeat);
        }
    }

    private void refused(String command, Throwable error) {
        Consumer<Throwable> owner = commands.get(command);
        if (owner == null) {
            return;
        }
        if (Failures.code(error) == Failures.STALE_ROLES) {
            repeat(command);
        } else if (!session.retries.defer(command, error, () -> repeat(command))) {
            owner.accept(error);
        }
    }
}
