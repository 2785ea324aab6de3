package quorate;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Result;

/**
 * Changes chosen sessions, or reads their properties. The result of a change is the number of sessions that have
 * changed.
 */
public final class SessionControl {
    private static final int PAGE_SESSIONS_MAX = 1_000;

    /** Whether a session may skip a value that a newer one follows. */
    public enum Conflation {
        /** Each topic's property decides, which is the default. */
        BY_TOPIC,
        /** Values are skipped even if the session is not behind. */
        ALWAYS,
        /** Every value is delivered. */
        OFF
    }

    private final Channel channel;
    private final String filter;
    private final Supplier<CompletableFuture<List<String>>> chosen;

    SessionControl(Channel channel, String filter, Supplier<CompletableFuture<List<String>>> chosen) {
        this.channel = channel;
        this.filter = filter;
        this.chosen = chosen;
    }

    /** Closes the sessions. */
    public CompletableFuture<Integer> close() {
        return control("close");
    }

    /** Removes and adds roles in one step. */
    public CompletableFuture<Integer> changeRoles(Collection<String> removed, Collection<String> added) {
        return control(Json.variant("change", "remove_roles", List.copyOf(removed), "add_roles", List.copyOf(added)));
    }

    /** Returns the properties of the sessions by session ID. A session that has ended is left out. */
    public CompletableFuture<Map<String, Map<String, String>>> getProperties() {
        return Result.of(channel.threads, read(), found -> found.stream()
                .collect(Collectors.toMap(SessionInfo::id, SessionInfo::properties, (first, same) -> first)));
    }

    /** Sets properties, and keeps the others. */
    public CompletableFuture<Integer> setProperties(Map<String, String> properties) {
        return control(Json.variant("change", "set", Map.copyOf(properties)));
    }

    /** Sets a membership list, such as a user's rooms. */
    public CompletableFuture<Integer> setList(String property, Collection<String> elements) {
        return setProperties(Map.of(property, Json.write(List.copyOf(elements))));
    }

    /** Removes properties. */
    public CompletableFuture<Integer> removeProperties(String... names) {
        return control(Json.variant("change", "remove", List.of(names)));
    }

    /** Sets the conflation of the sessions. */
    public CompletableFuture<Integer> setConflation(Conflation conflation) {
        return conflation == Conflation.BY_TOPIC
                ? removeProperties("$Conflation")
                : setProperties(Map.of("$Conflation", conflation.name().toLowerCase(Locale.ROOT)));
    }

    /** Subscribes the sessions to topics. */
    public CompletableFuture<Integer> subscribe(String selector) {
        requireNonNull(selector, "the selector is null");
        return control(Json.variant("select", "scope", "", "selector", selector, "select", true));
    }

    /** Unsubscribes the sessions from topics, in all their scopes. */
    public CompletableFuture<Integer> unsubscribe(String selector) {
        requireNonNull(selector, "the selector is null");
        return control(Json.variant("select", "selector", selector, "select", false));
    }

    private CompletableFuture<List<SessionInfo>> read() {
        if (!filter.isEmpty()) {
            return SessionList.read(channel, filter).thenApply(found -> found.sessions().stream()
                    .filter(session -> !session.id().equals(channel.session.id()))
                    .toList());
        }
        return chosen.get().thenCompose(ids -> {
            var reads = ids.stream().map(id -> SessionList.find(channel, id)).toList();
            return CompletableFuture.allOf(reads.toArray(CompletableFuture<?>[]::new))
                    .thenApply(all ->
                            reads.stream().flatMap(read -> read.join().stream()).toList());
        });
    }

    private CompletableFuture<Integer> control(Object control) {
        return Result.of(
                channel.threads, channel.controls.run(filter, chosen, ids -> inPages(ids, control, PAGE_SESSIONS_MAX)));
    }

    private CompletableFuture<Integer> inPages(List<String> ids, Object control, int sizeMax) {
        if (ids.isEmpty()) {
            return completedFuture(0);
        }
        int size = Math.min(sizeMax, ids.size());
        return channel.write(
                        Json.variant("control_sessions", "sessions", ids.subList(0, size), "control", control),
                        channel.timeout)
                .thenApply(answer -> answer.reply("sessions").path("count").asInt())
                .exceptionallyCompose(error -> Failures.code(error) == Failures.TOO_EXPENSIVE && size > 1
                        ? inPages(ids.subList(0, size), control, size / 2)
                        : failedFuture(error))
                .thenCompose(count -> Failures.partlyApplied(inPages(ids.subList(size, ids.size()), control, sizeMax))
                        .thenApply(rest -> count + rest));
    }
}
