package quorate;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.annotation.JsonRawValue;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.util.RawValue;
import com.fasterxml.jackson.datatype.jdk8.Jdk8Module;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.io.IOException;
import java.math.BigDecimal;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Json;

/** An immutable value with its type. The conversions throw {@link IllegalStateException} if the value does not fit. */
public final class Value {
    static final ObjectMapper DEFAULT_MAPPER = JsonMapper.builder()
            .addModules(new JavaTimeModule(), new Jdk8Module())
            .findAndAddModules()
            .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES, DeserializationFeature.ACCEPT_FLOAT_AS_INT)
            .disable(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
            .build();

    private static final Set<Class<?>> INTEGERS = Set.of(Long.class, long.class, Integer.class, int.class);

    private final ObjectMapper mapper;
    private final TopicType type;
    /** Is empty if the value has {@code bytes}. */
    private final String json;

    private final byte @Nullable [] bytes;

    private Value(ObjectMapper mapper, TopicType type, String json) {
        this.mapper = mapper;
        this.type = type;
        this.json = json;
        bytes = null;
    }

    /** Nothing else may change the array. */
    private Value(ObjectMapper mapper, byte[] bytes) {
        this.mapper = mapper;
        this.bytes = bytes;
        type = TopicType.BINARY;
        json = "";
    }

    /**
     * Converts an object. A {@code String} is a string, {@code byte[]} is binary, a {@code Long}, {@code Integer},
     * {@code Short} or {@code Byte} is an int64, and a {@code Double} or {@code Float} is a double. Jackson writes
     * everything else as JSON, with maps and sets in sorted order. This method uses the default mapper, whereas the
     * calls of a client use {@link Quorate#mapper its own}.
     */
    public static Value of(Object value) {
        return of(DEFAULT_MAPPER, value);
    }

    static Value of(ObjectMapper mapper, Object value) {
        if (checked(value) instanceof Value same) {
            return same;
        }
        if (value instanceof Optional<?> optional) {
            return optional.map(present -> of(mapper, present)).orElse(none(TopicType.JSON));
        }
        if (value instanceof Long || value instanceof Integer || value instanceof Short || value instanceof Byte) {
            return new Value(mapper, TopicType.INT64, value.toString());
        }
        if (value instanceof byte[] bytes) {
            return new Value(mapper, bytes.clone());
        }
        if (value instanceof CharSequence text) {
            return new Value(mapper, TopicType.STRING, Json.quoted(text.toString()));
        }
        TopicType type = value instanceof Double || value instanceof Float ? TopicType.DOUBLE : TopicType.JSON;
        try {
            // The protocol fixes the form of the other types. A serializer can write raw text, which must not break the
            // line of the protocol.
            return type == TopicType.JSON
                    ? json(OrderedJson.write(mapper, value))
                    : new Value(mapper, type, DEFAULT_MAPPER.writeValueAsString(value));
        } catch (IOException error) {
            throw new IllegalArgumentException("cannot write the value as JSON: " + error.getMessage(), error);
        }
    }

    /** Refuses what a program passes as a value only by mistake. */
    static Object checked(Object value) {
        requireNonNull(value, "the value is null: pass Value.none(type) to clear a topic");
        if (value instanceof CompletionStage) {
            throw new IllegalArgumentException("the value is a future: pass its result, for example with join()");
        }
        if (value instanceof WriteOption) {
            throw new IllegalArgumentException("the value is an option or a condition: pass the value before it");
        }
        return value;
    }

    /** Returns the JSON value with exactly this text. */
    public static Value json(String text) {
        try (JsonParser parser = DEFAULT_MAPPER.createParser(text)) {
            if (parser.nextToken() == null || parser.skipChildren().nextToken() != null) {
                throw new IllegalArgumentException("the text must contain exactly one JSON value");
            }
        } catch (IOException error) {
            throw new IllegalArgumentException("the text is not JSON: " + error.getMessage(), error);
        }
        return new Value(
                DEFAULT_MAPPER,
                TopicType.JSON,
                text.replace('\n', ' ').replace('\r', ' ').strip());
    }

    /** Returns the null value, which clears a topic of the type string, int64 or double. */
    public static Value none(TopicType type) {
        if (type == TopicType.BINARY) {
            throw new IllegalArgumentException("a binary topic has no null value: set an empty array");
        }
        return new Value(DEFAULT_MAPPER, requireNonNull(type, "the type is null"), "null");
    }

    /** Returns the type. */
    public TopicType type() {
        return type;
    }

    /** Returns whether this is the null value, or the topic has no value. */
    public boolean isNull() {
        return json.equals("null");
    }

    /** Returns a string, which can also be a JSON string. */
    public String asString() {
        return json.startsWith("\"")
                ? Json.unquoted(json)
                : read(DEFAULT_MAPPER, DEFAULT_MAPPER.constructType(String.class));
    }

    /** Returns a number of any type that is a whole number. */
    public long asLong() {
        return type == TopicType.INT64 && !isNull()
                ? Long.parseLong(json)
                : this.<Long>read(DEFAULT_MAPPER, DEFAULT_MAPPER.constructType(Long.class));
    }

    /** Returns a number of any type. */
    public double asDouble() {
        return this.<Double>read(DEFAULT_MAPPER, DEFAULT_MAPPER.constructType(Double.class));
    }

    /** Returns a copy of a binary value. */
    public byte[] asBytes() {
        if (type != TopicType.BINARY) {
            throw new IllegalStateException("the value has the type " + type + ", not BINARY");
        }
        if (isNull()) {
            throw nullValue();
        }
        return bytes == null ? Json.bytes(json) : bytes.clone();
    }

    /** Returns the JSON text. A binary value is a string in base64. */
    @JsonValue
    @JsonRawValue
    public String asJson() {
        return bytes == null ? json : Json.base64(bytes);
    }

    /** Converts the value with the mapper of the client that has received it, for example to a record. */
    public <T> T as(Class<T> target) {
        return bytes != null && target == byte[].class
                ? target.cast(asBytes())
                : read(mapper, mapper.constructType(target));
    }

    /** Converts the value to a generic type, as in {@code as(new TypeReference<List<Order>>() {})}. */
    public <T> T as(TypeReference<T> target) {
        return read(mapper, mapper.constructType(target));
    }

    @SuppressWarnings("TypeParameterUnusedInFormals")
    private <T> T read(ObjectMapper reader, JavaType target) {
        try {
            T converted = isNull() ? null : reader.readValue(textFor(target), target);
            if (converted == null) {
                throw nullValue();
            }
            return converted;
        } catch (JsonProcessingException error) {
            throw misfit(target, error.getOriginalMessage(), error);
        } catch (ArithmeticException | NumberFormatException error) {
            throw misfit(target, "the number does not fit", error);
        }
    }

    /** Jackson would refuse a whole number that is written like {@code 100.0}. */
    private String textFor(JavaType target) {
        return INTEGERS.contains(target.getRawClass()) && OrderedJson.isNumber(json)
                ? Long.toString(new BigDecimal(json).longValueExact())
                : asJson();
    }

    private static IllegalStateException nullValue() {
        return new IllegalStateException("the value is null: check isNull() first");
    }

    private IllegalStateException misfit(JavaType target, String reason, Throwable cause) {
        return new IllegalStateException(
                "cannot read the " + type + " value as " + target.toCanonical() + ": " + reason, cause);
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof Value value && type == value.type && asJson().equals(value.asJson());
    }

    @Override
    public int hashCode() {
        return asJson().hashCode();
    }

    /** Returns the JSON text. */
    @Override
    public String toString() {
        return asJson();
    }

    /** A node sends a large integer as a string. */
    static Value received(ObjectMapper mapper, String wireType, JsonNode bare) {
        if (bare instanceof BinaryNode raw) {
            return new Value(mapper, raw.binaryValue());
        }
        String json = bare.asText("null");
        TopicType type = TopicType.of(wireType);
        return new Value(mapper, type, type == TopicType.INT64 ? json.replace("\"", "") : json.strip());
    }

    static Value received(ObjectMapper mapper, JsonNode typed) {
        var value = Json.typed(typed);
        return received(mapper, value.getKey(), value.getValue());
    }

    Object bare() {
        return new RawValue(asJson());
    }

    Object typed() {
        return Map.of(type.wire(), bytes == null ? bare() : bytes);
    }
}
