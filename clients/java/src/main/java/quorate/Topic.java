package quorate;

import java.util.Map;
import java.util.Optional;

/** A topic that was read. A topic without a value has the null value and no version. */
public record Topic(
        String path,
        Value value,
        Optional<Version> version,
        Map<String, String> headers,
        Map<String, String> properties) {
    /** The cluster reports paths without a slash at either end. */
    static String canonical(String path) {
        return path.startsWith("/") || path.endsWith("/") ? path.replaceAll("^/+|/+$", "") : path;
    }
}
