package quorate.protocol;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.Map;

/** The options of a client. {@code hello} has the fields that the program has chosen. */
public record Settings(
        Threads threads,
        Addresses addresses,
        Map<String, Object> hello,
        Map<String, String> properties,
        Duration timeout,
        long bufferBytes,
        boolean renewsSession,
        ObjectMapper mapper) {
    /** Returns the settings of a channel's client. */
    public static Settings of(Channel channel) {
        return channel.session.settings;
    }
}
