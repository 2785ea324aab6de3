package driver;

import static driver.Row.branch;
import static driver.Row.bytes;
import static driver.Row.isBinary;
import static driver.Row.of;
import static driver.Row.serve;
import static driver.Row.setting;
import static driver.Row.token;
import static driver.Row.url;
import static driver.Timing.once;
import static driver.Timing.paced;
import static driver.Timing.repeat;
import static driver.Timing.sample;
import static driver.Timing.subscriptions;

import io.nats.client.Connection;
import io.nats.client.JetStreamOptions;
import io.nats.client.KeyValueOptions;
import io.nats.client.Message;
import io.nats.client.Nats;
import io.nats.client.PullSubscribeOptions;
import io.nats.client.api.KeyValueEntry;
import io.nats.client.api.KeyValueWatchOption;
import io.nats.client.api.KeyValueWatcher;
import io.nats.client.impl.Headers;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/** The rows of NATS's Java client. */
final class NatsDriver {
    static final Duration PATIENCE = Duration.ofSeconds(30);

    public static void main(String[] arguments) throws Exception {
        serve(new NatsDriver()::run);
    }

    static io.nats.client.Options.Builder options(String node) {
        return io.nats.client.Options.builder().server(url(node)).noRandomize();
    }

    static Connection open(String node) throws Exception {
        return Nats.connect(options(node).userInfo("admin", setting("password")).build());
    }

    static Object content(byte[] data) {
        return isBinary ? data : new String(data, StandardCharsets.UTF_8);
    }

    static String subject(int number) {
        return "$KV." + branch + "." + number % of("topics");
    }

    /** Returns when the current values have been handled. */
    static AutoCloseable watch(Connection link, String key, Runnable receive, KeyValueWatchOption... options) throws Exception {
        var current = new CompletableFuture<Void>();
        var bucket = link.keyValue(branch, KeyValueOptions.builder().jsRequestTimeout(PATIENCE).build());
        var watching = bucket.watch(key, new KeyValueWatcher() {
            public void watch(KeyValueEntry entry) { content(entry.getValue()); receive.run(); }
            public void endOfData() { current.complete(null); }
        }, options);
        current.join();
        return watching;
    }

    /** Reads with a direct get in batches. */
    static void readRange(Connection link, String stream, boolean isPaging) throws Exception {
        var state = link.jetStreamManagement().getStreamInfo(stream).getStreamState();
        var inbox = link.subscribe(link.createInbox());
        repeat(n -> {
            long start = isPaging ? state.getFirstSequence() + n * 100L % 9800 : state.getLastSequence() - of("each") + 1;
            String query = "{\"seq\":" + start + ",\"batch\":" + of("each") + ",\"next_by_subj\":\"" + stream + ".0\"}";
            link.publish("$JS.API.DIRECT.GET." + stream, inbox.getSubject(), query.getBytes());
            var values = new ArrayList<Object>();
            for (Message message; !(message = inbox.nextMessage(PATIENCE)).isStatusMessage(); ) values.add(content(message.getData()));
            return values.get(of("each") - 1);
        });
    }

    void run(String kind) throws Exception {
        var counter = new AtomicInteger();
        try (Connection link = open("node")) {
            var stream = link.jetStream(JetStreamOptions.builder().requestTimeout(PATIENCE).build());
            switch (kind) {
                case "write" -> repeat(n -> of("window") == 1 ? stream.publish(subject(n), bytes(n)) : stream.publishAsync(subject(n), bytes(n)));
                case "get" -> {
                    var bucket = link.keyValue(branch);
                    repeat(n -> content(bucket.get("" + n % of("topics")).getValue()));
                }
                case "first" -> once(() -> { watch(link, ">", counter::incrementAndGet); return counter.get(); });
                case "receive" -> {
                    if (Boolean.parseBoolean(setting("plain"))) {
                        link.createDispatcher(message -> { content(message.getData()); counter.incrementAndGet(); }).subscribe("$KV." + branch + ".>");
                        link.flush(PATIENCE);
                    } else {
                        watch(link, ">", counter::incrementAndGet, KeyValueWatchOption.UPDATES_ONLY);
                    }
                    sample(counter, true);
                }
                case "subscribe" -> subscriptions(n -> watch(link, "" + n, () -> {}));
                case "request" -> {
                    try (Connection other = open("node")) {
                        other.createDispatcher(asked -> other.publish(asked.getReplyTo(), asked.getData())).subscribe("echo");
                        other.flush(PATIENCE);
                        repeat(n -> link.request("echo", bytes(n)));
                    }
                }
                case "transact" -> repeat(n -> {
                    for (int step = 1; ; step++) {
                        var headers = new Headers().put("Nats-Batch-Id", "b" + n).put("Nats-Batch-Sequence", "" + step);
                        if (step < of("steps")) {
                            link.publish(subject(n + step), headers, bytes(n + step * 1000));
                            continue;
                        }
                        Message answer = link.request(subject(n + step), headers.put("Nats-Batch-Commit", "1"), bytes(n + step * 1000), PATIENCE);
                        if (!new String(answer.getData()).contains("\"count\"")) throw new IllegalStateException("refused");
                        return null;
                    }
                });
                case "append" -> repeat(n -> stream.publishAsync("series.0", bytes(n)));
                case "page" -> readRange(link, "series", true);
                case "history" -> readRange(link, branch, false);
                case "work" -> {
                    var jobs = stream.subscribe(null, PullSubscribeOptions.bind(branch, "worker"));
                    var isStopped = new AtomicBoolean();
                    var working = CompletableFuture.runAsync(() -> {
                        while (!isStopped.get()) {
                            for (Message job : jobs.fetch(of("window"), 1000)) {
                                job.ack();
                                counter.incrementAndGet();
                            }
                        }
                    });
                    sample(counter, false);
                    isStopped.set(true);
                    working.join();
                }
                case "lock" -> {
                    var bucket = link.keyValue(branch);
                    repeat(n -> { bucket.delete("lock" + n, bucket.create("lock" + n, new byte[1])); return null; });
                }
                case "connect" -> repeat(n -> {
                    var keyed = options("node").authHandler(Nats.staticCredentials(null, token(0).toCharArray()));
                    (of("users") > 0 ? Nats.connect(keyed.build()) : open("node")).close();
                    return null;
                });
                case "paced" -> paced((key, value) -> stream.publishAsync(subject(key), value.getBytes(StandardCharsets.UTF_8)), receive -> {
                    Connection other = open("reader");
                    other.createDispatcher(message -> receive.accept(new String(message.getData(), StandardCharsets.UTF_8))).subscribe("live." + branch + ".>");
                    other.flush(PATIENCE);
                    return other;
                });
                default -> throw new IllegalArgumentException(kind);
            }
        }
    }
}
