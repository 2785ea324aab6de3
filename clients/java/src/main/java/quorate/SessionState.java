package quorate;

/** A change of a client's own session. */
public enum SessionState {
    /** The first session is open. */
    OPENED,
    /** The connection is lost, or its node has no quorum or no disk space. Calls wait. */
    DISCONNECTED,
    /** The session continues on the same node. */
    RECONNECTED,
    /** The session continues on another node. */
    FAILED_OVER,
    /** The session and its locks are lost, and the client opens a new session. */
    EXPIRED,
    /** A new session has replaced the expired one. */
    RENEWED,
    /** The client has ended. {@link Client#closed()} has the reason. */
    CLOSED
}
