package quorate;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Json;

/** The immutable answer of an {@link AuthenticationHandler}. */
public final class Verdict {
    private final @Nullable Object refusal;
    private final @Nullable String principal;
    private final Map<String, Object> allowance;

    private Verdict(@Nullable Object refusal, @Nullable String principal, Map<String, Object> allowance) {
        this.refusal = refusal;
        this.principal = principal;
        this.allowance = allowance;
    }

    /** Admits a client that has shown a password or nothing, with these roles. */
    public static Verdict allow(String... roles) {
        return new Verdict(null, null, Map.of("roles", List.of(roles), "properties", Map.of()));
    }

    /** Admits a client that has shown a token, as this principal and with these roles. */
    public static Verdict allowAs(String principal, String... roles) {
        return new Verdict(null, requireNonNull(principal, "the principal is null"), allow(roles).allowance);
    }

    /** Refuses the client without asking later handlers. The node logs the reason. */
    public static Verdict deny(String reason) {
        return new Verdict(Map.of("deny", reason), null, Map.of());
    }

    /** Lets the next handler decide. */
    public static Verdict abstain() {
        return new Verdict("abstain", null, Map.of());
    }

    /** Grants session properties to the admitted client. */
    public Verdict withProperties(Map<String, String> properties) {
        return with("properties", Map.copyOf(properties));
    }

    /** Ends the session of the admitted client after this time, unless it reauthenticates. */
    public Verdict validFor(Duration lifetime) {
        return with("valid_ms", Options.checkedTimeout(lifetime).toMillis());
    }

    Object encoded(boolean hasToken) {
        if (refusal != null) {
            return refusal;
        }
        if (hasToken == (principal == null)) {
            throw new IllegalArgumentException("use allowAs if the client has shown a token, and allow otherwise");
        }
        return hasToken
                ? Json.variant("allow_as", "principal", principal, "allowance", allowance)
                : Map.of("allow", allowance);
    }

    private Verdict with(String key, Object value) {
        var changed = new HashMap<>(allowance);
        changed.put(key, value);
        return new Verdict(refusal, principal, changed);
    }
}
