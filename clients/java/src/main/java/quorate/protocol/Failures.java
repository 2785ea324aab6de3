package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import org.jspecify.annotations.Nullable;
import quorate.QuorateException;

/** The error codes that the client acts on, and the conversion of failures. */
public final class Failures {
    public static final int NONE = 0;
    public static final int MALFORMED = 103;
    public static final int NO_SUCH_SESSION = 201;
    public static final int STALE_ROLES = 203;
    public static final int FORGOTTEN = 205;
    public static final int WRONG_SECRET = 206;
    public static final int TOO_MANY = 208;
    public static final int EXPIRED = 222;
    public static final int CREDENTIALS_EXPIRED = 225;
    public static final int VALUE_TOO_LARGE = 308;
    public static final int TOO_EXPENSIVE = 321;
    public static final int PERMISSION_DENIED = 401;
    public static final int BAD_CREDENTIALS = 402;
    public static final int TOKEN_EXPIRED = 408;
    public static final int DRAINING = 505;
    public static final int DEADLINE = 506;
    public static final int QUARANTINED = 507;
    public static final int STATE_LIMIT = 515;
    public static final int HANDLER_EXISTS = 601;
    public static final int REQUEST_LOST = 603;
    public static final int REQUEST_TIMEOUT = 604;

    private static final int UNDECODABLE = 110;
    private static final Set<Integer> TRANSIENT =
            Set.of(106, 202, 209, 210, 216, 220, 223, 502, 503, 504, 505, 506, 507, 508, 509, 599);
    private static final Set<Integer> UNKNOWN_OUTCOME = Set.of(FORGOTTEN, REQUEST_LOST, REQUEST_TIMEOUT);

    private Failures() {}

    /** Returns whether another node, or a later attempt, may succeed. */
    public static boolean isTransient(int code) {
        return TRANSIENT.contains(code);
    }

    /** Returns a failure that the client has found itself. */
    public static QuorateException of(int code, String text) {
        return of(code, text, UNKNOWN_OUTCOME.contains(code), null);
    }

    static QuorateException of(int code, String text, boolean outcomeUnknown, @Nullable Throwable cause) {
        return QuorateException.of(code, code == NONE ? text : text + " (" + code + ")", outcomeUnknown, 0, cause);
    }

    static QuorateException of(JsonNode refusal) {
        int code = refusal.path("code").asInt();
        String text = refusal.path("text").asText("refused (" + code + ")");
        if ((code == UNDECODABLE || code == MALFORMED) && text.contains("the message is too long")) {
            // A node refuses a command that exceeds a frame before it looks at the size of the value.
            return tooLarge();
        }
        return QuorateException.of(
                code, text, UNKNOWN_OUTCOME.contains(code), refusal.path("step").asInt(), null);
    }

    static QuorateException tooLarge() {
        return of(VALUE_TOO_LARGE, "the message is too long: send values of at most 1 MiB");
    }

    /** Returns a new exception for a call that fails because its session has ended. */
    static QuorateException after(QuorateException end, boolean outcomeUnknown) {
        return QuorateException.of(end.code(), String.valueOf(end.getMessage()), outcomeUnknown, 0, end.getCause());
    }

    /** Marks a failure of the rest of a change whose first pages have been applied. */
    public static <T> CompletableFuture<T> partlyApplied(CompletableFuture<T> rest) {
        return rest.exceptionallyCompose(error -> CompletableFuture.failedFuture(
                cause(error) instanceof QuorateException known ? after(known, true) : error));
    }

    /** Removes the wrapper that a future has added. */
    public static Throwable cause(Throwable error) {
        Throwable cause = error.getCause();
        return cause != null && (error instanceof CompletionException || error instanceof ExecutionException)
                ? cause
                : error;
    }

    /** Returns the error code of any failure. */
    public static int code(Throwable error) {
        return cause(error) instanceof QuorateException known ? known.code() : NONE;
    }

    /** Waits for a result, and throws a failure without its wrapper. */
    public static <T> T await(CompletableFuture<T> future) {
        try {
            return future.join();
        } catch (CompletionException error) {
            throw error.getCause() instanceof RuntimeException cause ? cause : error;
        }
    }
}
