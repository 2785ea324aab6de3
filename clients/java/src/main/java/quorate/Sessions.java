package quorate;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import quorate.protocol.Channel;
import quorate.protocol.Result;

/** Lists, watches and controls the sessions of the cluster. The filter {@code all} matches every session. */
public final class Sessions {
    private final SessionGroup group;
    private final Channel channel;

    Sessions(SessionGroup group) {
        this.group = group;
        channel = group.main.channel;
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
        return Feed.open(channel.threads, () -> new SessionWatch(channel, filter));
    }

    /** Chooses sessions by their IDs. */
    public SessionControl byId(String... ids) {
        List<String> chosen = List.of(ids);
        return new SessionControl(channel, "", () -> completedFuture(chosen));
    }

    /** Chooses the sessions that match a filter at the time of each call, except for this client's sessions. */
    public SessionControl byFilter(String filter) {
        return new SessionControl(
                channel, filter, () -> SessionList.read(channel, filter).thenApply(found -> {
                    Set<String> own = group.sessionIds();
                    return found.sessions().stream()
                            .map(SessionInfo::id)
                            .filter(id -> !own.contains(id))
                            .toList();
                }));
    }
}
