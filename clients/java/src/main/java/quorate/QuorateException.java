package quorate;

import java.util.OptionalInt;
import org.jspecify.annotations.Nullable;

/** The failure of a call. {@code join()} and {@code get()} of a future throw it as the cause of their own exception. */
@SuppressWarnings("serial")
public class QuorateException extends RuntimeException {
    private int code;
    private int step;
    private boolean outcomeUnknown;

    private QuorateException(String text) {
        super(text);
    }

    /** Returns the exception of the type that belongs to an error code. {@code step} is 0 outside a transaction. */
    public static QuorateException of(
            int code, String text, boolean outcomeUnknown, int step, @Nullable Throwable cause) {
        QuorateException error =
                switch (code) {
                    case 201, 206, 221, 222, 224, 225 -> new SessionEnded(text);
                    case 208, 308, 321, 324, 328, 508, 515, 733 -> new LimitReached(text);
                    case 301 -> new NoSuchTopic(text);
                    case 302, 305, 318 -> new TopicMismatch(text);
                    case 306 -> new ConditionFailed(text);
                    case 313, 314 -> new WriterConflict(text);
                    case 401 -> new PermissionDenied(text);
                    case 402, 403, 408, 409 -> new LoginFailed(text);
                    case 506, 604 -> new TimedOut(text);
                    case 605 -> new RequestRejected(text);
                    case 602, 603, 606, 607, 608, 609 -> new RequestFailed(text);
                    default -> new QuorateException(text);
                };
        error.code = code;
        error.step = step;
        error.outcomeUnknown = outcomeUnknown;
        error.initCause(cause);
        return error;
    }

    /** Returns a code from the manual's table of errors, or 0 for a failure that has none. */
    public int code() {
        return code;
    }

    /** Returns whether the change or request was sent, and may have taken effect or may still do so. */
    public boolean isOutcomeUnknown() {
        return outcomeUnknown;
    }

    /** Returns the step of a transaction that has failed, counted from 1. */
    public OptionalInt step() {
        return step == 0 ? OptionalInt.empty() : OptionalInt.of(step);
    }

    /** The session has ended, or the client is closed. */
    public static final class SessionEnded extends QuorateException {
        private SessionEnded(String text) {
            super(text);
        }
    }

    /** A size, a quota or a buffer has reached its limit. */
    public static final class LimitReached extends QuorateException {
        private LimitReached(String text) {
            super(text);
        }
    }

    /** The topic does not exist. */
    public static final class NoSuchTopic extends QuorateException {
        private NoSuchTopic(String text) {
            super(text);
        }
    }

    /** The topic has another type or other properties. */
    public static final class TopicMismatch extends QuorateException {
        private TopicMismatch(String text) {
            super(text);
        }
    }

    /** A condition does not hold, so nothing has changed. */
    public static final class ConditionFailed extends QuorateException {
        private ConditionFailed(String text) {
            super(text);
        }
    }

    /** Another session is the exclusive writer of the branch. */
    public static final class WriterConflict extends QuorateException {
        private WriterConflict(String text) {
            super(text);
        }
    }

    /** The session lacks a permission. */
    public static final class PermissionDenied extends QuorateException {
        private PermissionDenied(String text) {
            super(text);
        }
    }

    /** The credentials are wrong, expired or revoked. */
    public static final class LoginFailed extends QuorateException {
        private LoginFailed(String text) {
            super(text);
        }
    }

    /** No answer came in time. Check {@link #isOutcomeUnknown()} before you repeat a change. */
    public static final class TimedOut extends QuorateException {
        private TimedOut(String text) {
            super(text);
        }
    }

    /** The handler has rejected a request, or has failed. */
    public static final class RequestRejected extends QuorateException {
        private RequestRejected(String text) {
            super(text);
        }
    }

    /** A request has reached no handler, or its connection was lost. Check {@link #isOutcomeUnknown()}. */
    public static final class RequestFailed extends QuorateException {
        private RequestFailed(String text) {
            super(text);
        }
    }
}
