package quorate;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import quorate.protocol.Channel;
import quorate.protocol.Result;

/** Lists, watches and controls the sessions of the cluster. The filter {@code all} matches every session. */
public final class Sessions {
    private final Channel channel;

    Sessions(Channel channel) {
        this.channel = channel;
    }

    /** Returns this client's own session. */
    public CompletableFuture<SessionInfo> own() {
        return Result.of(channel.threads, channel.query("session_info"), SessionInfo::of);
    }

    /** Returns the sessions that match a filter, including disconnected ones. */
    public CompletableFuture<List<SessionInfo>> list(String filter) {
        return Result.of(channel.threads, SessionList.read(channel, filter), SessionList::sessions);
    }

    /** Reports each session that matches a filter, and then every later change. */
    public CompletableFuture<Feed<SessionEvent>> watch(String filter) {
        return SessionWatch.open(channel, filter);
    }

    /** Chooses sessions by their IDs. */
    public SessionControl byId(String... ids) {
        List<String> chosen = List.of(ids);
        return new SessionControl(channel, "", () -> completedFuture(chosen));
    }

    /** Chooses the sessions that match a filter at the time of each call, except for this client's own. */
    public SessionControl byFilter(String filter) {
        return new SessionControl(
                channel, filter, () -> SessionList.read(channel, filter).thenApply(found -> {
                    String own = channel.session.id();
                    return found.sessions().stream()
                            .map(SessionInfo::id)
                            .filter(id -> !id.equals(own))
                            .toList();
                }));
    }
}
