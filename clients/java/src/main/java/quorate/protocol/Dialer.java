package quorate.protocol;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.WebSocket;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/** Opens WebSockets with the JDK's HTTP client, and ends that client's thread. */
final class Dialer {
    static final long ATTEMPT_MS = 5_000;

    private final Executor workers;
    private final HttpClient http;
    final List<Thread> selectors;

    Dialer(Executor workers, @Nullable SSLContext tls) {
        this.workers = workers;
        // With a thread pool, the JDK loses the end of a connection if it directly follows a message.
        var builder = HttpClient.newBuilder().executor(Runnable::run);
        http = (tls == null ? builder : builder.sslContext(tls)).build();
        // Java 17 cannot close an HTTP client. Its thread, which is named after its number, ends when it is
        // interrupted.
        String name = http.toString().replaceFirst(".*\\((\\d+)\\)$", "HttpClient-$1-SelectorManager");
        var all = new Thread[2 * Thread.activeCount() + 64];
        selectors = Arrays.stream(all, 0, Thread.enumerate(all))
                .filter(thread -> thread.getName().equals(name))
                .toList();
    }

    /** Ends the HTTP client. */
    void stop() {
        try {
            HttpClient.class.getMethod("shutdownNow").invoke(http);
        } catch (ReflectiveOperationException beforeJava21) {
            selectors.forEach(Thread::interrupt);
        }
    }

    /** A worker dials, because the look-up of a host name may block. */
    CompletableFuture<WebSocket> dial(URI url, WebSocket.Listener listener) {
        var builder =
                http.newWebSocketBuilder().subprotocols("quorate.json.1").connectTimeout(Duration.ofMillis(ATTEMPT_MS));
        return CompletableFuture.supplyAsync(() -> builder.buildAsync(url, listener), workers)
                .thenCompose(socket -> socket);
    }
}
