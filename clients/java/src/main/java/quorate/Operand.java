package quorate;

import com.fasterxml.jackson.databind.ObjectMapper;
import org.jspecify.annotations.Nullable;

/** The value of a step or a condition, which is made before the client and its mapper are known. */
final class Operand {
    private final Object given;
    /** With the default mapper, later changes of the object have no effect. */
    private final @Nullable Value snapshot;

    Operand(Object given) {
        this.given = Value.checked(given);
        snapshot = snapshot(given);
    }

    Value value(ObjectMapper mapper) {
        return snapshot != null && mapper.equals(Value.DEFAULT_MAPPER) ? snapshot : Value.of(mapper, given);
    }

    private static @Nullable Value snapshot(Object given) {
        try {
            return Value.of(given);
        } catch (IllegalArgumentException needsAnotherMapper) {
            return null;
        }
    }
}
