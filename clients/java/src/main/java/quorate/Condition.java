package quorate;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Json;

/** A requirement of a change, which otherwise fails with {@link QuorateException.ConditionFailed}. */
public final class Condition implements WriteOption {
    /**
     * A comparison of the stored value with an operand. {@code IS} requires an identical value, and is the only
     * operator for arrays and objects.
     */
    public enum Operator {
        IS,
        EQUAL,
        NOT_EQUAL,
        GREATER,
        GREATER_OR_EQUAL,
        LESS,
        LESS_OR_EQUAL;

        private String wire() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /** The client's mapper converts the operand. */
    private final Function<ObjectMapper, Object> head;
    /** How the parts are joined, or empty without parts. */
    private final String kind;

    private final List<Condition> parts;

    private Condition(String kind, List<Condition> parts) {
        head = mapper -> Json.variant(kind, "count", parts.size());
        this.kind = kind;
        this.parts = parts;
    }

    private Condition(Function<ObjectMapper, Object> node) {
        head = node;
        kind = "";
        parts = List.of();
    }

    /** Requires that the topic does not exist. */
    public static Condition missing() {
        return new Condition(mapper -> "no_topic");
    }

    /** Requires that the topic has no value. */
    public static Condition unset() {
        return new Condition(mapper -> "no_value");
    }

    /** Requires that the topic has this version. */
    public static Condition version(Version version) {
        requireNonNull(version, "the version is null: use Condition.missing() for a topic that must not exist");
        return new Condition(mapper -> Json.variant("version", "version", version.toString()));
    }

    /** Requires that the lock has been neither released nor lost. */
    public static Condition held(Lock lock) {
        requireNonNull(lock, "the lock is null: acquire it first");
        return new Condition(mapper -> Json.variant(
                "locked", "name", lock.name(), "sequence", lock.sequence().toString()));
    }

    /** Compares the topic's whole value. */
    public static Condition value(Operator operator, Object operand) {
        String wire = operator.wire();
        var compared = new Operand(operand);
        return new Condition(mapper -> {
            Value value = compared.value(mapper);
            return value.type() == TopicType.JSON && operator == Operator.IS
                    ? comparing("", wire, value.bare())
                    : Json.variant("value", "operator", wire, "value", value.typed());
        });
    }

    /** Compares the part of a JSON value at a JSON pointer, such as {@code /bid}. */
    public static Condition field(String pointer, Operator operator, Object operand) {
        requireNonNull(pointer, "the pointer is null");
        String wire = operator.wire();
        var compared = new Operand(operand);
        return new Condition(
                mapper -> comparing(pointer, wire, compared.value(mapper).bare()));
    }

    /** Requires that a JSON value has nothing at this pointer. */
    public static Condition noField(String pointer) {
        requireNonNull(pointer, "the pointer is null");
        return new Condition(mapper -> comparing(pointer, null, null));
    }

    /** Requires both conditions. */
    public Condition and(Condition other) {
        return joined("and", other);
    }

    /** Requires at least one of the conditions. */
    public Condition or(Condition other) {
        return joined("or", other);
    }

    /** Returns the protocol's list, which is in prefix order. */
    List<Object> nodes(ObjectMapper mapper) {
        var nodes = new ArrayList<Object>();
        nodes.add(head.apply(mapper));
        parts.forEach(part -> nodes.addAll(part.nodes(mapper)));
        return nodes;
    }

    /** A chain stays flat, because a node limits the size of a constraint. */
    private Condition joined(String by, Condition other) {
        requireNonNull(other, "the condition is null");
        return new Condition(
                by,
                Stream.concat(kind.equals(by) ? parts.stream() : Stream.of(this), Stream.of(other))
                        .toList());
    }

    private static Object comparing(String pointer, @Nullable String operator, @Nullable Object value) {
        return Json.variant(
                "json", "conditions", List.of(Json.object("pointer", pointer, "operator", operator, "value", value)));
    }
}
