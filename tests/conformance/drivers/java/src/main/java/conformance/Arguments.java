package conformance;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.Map;
import java.util.stream.Collectors;
import quorate.Condition;
import quorate.Condition.Operator;
import quorate.Lock;
import quorate.Quorate;
import quorate.ReadOption;
import quorate.Step;
import quorate.Version;
import quorate.WriteOption;

/** Converts the arguments of calls. {@code streams} has the locks that conditions name. */
record Arguments(Map<String, AutoCloseable> streams) {
    private static final Map<String, Operator> OPERATORS = Map.of(
            "==",
            Operator.EQUAL,
            "!=",
            Operator.NOT_EQUAL,
            "<",
            Operator.LESS,
            "<=",
            Operator.LESS_OR_EQUAL,
            ">",
            Operator.GREATER,
            ">=",
            Operator.GREATER_OR_EQUAL);

    static Quorate builder(JsonNode call) {
        Quorate builder = Quorate.builder()
                .addresses(call.path("urls").valueStream().map(JsonNode::asText).toList())
                .password(call.path("principal").asText(), call.path("password").asText());
        call.optional("renew").ifPresent(renew -> builder.renewSession(renew.asBoolean()));
        call.optional("token_file").ifPresent(file -> builder.token(() -> Files.readString(Path.of(file.asText()))));
        call.optional("client_id").ifPresent(id -> builder.property("$ClientId", id.asText()));
        call.optional("timeout_ms").ifPresent(ms -> builder.timeout(Duration.ofMillis(ms.asLong())));
        call.optional("reconnect_ms").ifPresent(ms -> builder.reconnectTimeout(Duration.ofMillis(ms.asLong())));
        call.optional("silence_ms").ifPresent(ms -> builder.silenceTimeout(Duration.ofMillis(ms.asLong())));
        return builder;
    }

    static Object value(JsonNode call) {
        JsonNode value = call.path("value");
        if (value.has("hex")) {
            return HexFormat.of().parseHex(value.path("hex").asText());
        }
        return value.isTextual() ? value.asText() : value.isNumber() ? value.numberValue() : value;
    }

    static Map<String, String> texts(JsonNode object) {
        return object.propertyStream().collect(Collectors.toMap(Map.Entry::getKey, field -> field.getValue()
                .asText()));
    }

    static ReadOption[] read(JsonNode call) {
        var options = new ArrayList<ReadOption>();
        call.optional("level")
                .ifPresent(level ->
                        options.add(level.asText().equals("stale") ? ReadOption.stale() : ReadOption.linearizable()));
        call.optional("at_least")
                .ifPresent(version -> options.add(ReadOption.atLeast(Version.parse(version.asText()))));
        call.optional("limit").ifPresent(limit -> options.add(ReadOption.limit(limit.asInt())));
        call.optional("before").ifPresent(id -> options.add(ReadOption.before(id.asLong())));
        if (call.path("call").asText().equals("history")) {
            options.add(ReadOption.newestFirst());
        }
        return options.toArray(ReadOption[]::new);
    }

    WriteOption[] write(JsonNode call) {
        var options = new ArrayList<WriteOption>();
        call.optional("existing").ifPresent(existing -> options.add(WriteOption.existing()));
        call.optional("when").ifPresent(when -> options.add(condition(when)));
        call.optional("key").ifPresent(key -> options.add(WriteOption.idempotencyKey(key.asText())));
        call.optional("headers").ifPresent(headers -> options.add(WriteOption.headers(texts(headers))));
        return options.toArray(WriteOption[]::new);
    }

    Step step(JsonNode step) {
        String path = step.path("path").asText();
        return switch (step.path("action").asText()) {
            case "set" -> Step.set(path, value(step), write(step));
            case "publish" -> Step.publish(path, value(step), write(step));
            case "remove" ->
                Step.remove(
                        path,
                        step.optional("when").stream().map(this::condition).toArray(Condition[]::new));
            case "done" -> Step.done(path);
            default -> Step.check(path, condition(step.path("when")));
        };
    }

    private Condition condition(JsonNode when) {
        Operator operator = OPERATORS.get(when.path("operator").asText());
        String pointer = when.path("pointer").asText();
        String kind = when.path("is").asText();
        return switch (kind) {
            case "missing" -> Condition.missing();
            case "unset" -> Condition.unset();
            case "version" ->
                Condition.version(Version.parse(when.path("version").asText()));
            case "locked" -> Condition.held((Lock) streams.get(when.path("lock").asText()));
            case "value" -> Condition.value(operator, value(when));
            case "field" ->
                operator == null ? Condition.noField(pointer) : Condition.field(pointer, operator, value(when));
            default ->
                when.path("of")
                        .valueStream()
                        .map(this::condition)
                        .reduce(kind.equals("all") ? Condition::and : Condition::or)
                        .orElseThrow();
        };
    }
}
