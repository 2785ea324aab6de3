package driver;

import static driver.Row.branch;
import static driver.Row.bytes;
import static driver.Row.isBinary;
import static driver.Row.of;
import static driver.Row.serve;
import static driver.Row.setting;
import static driver.Row.text;
import static driver.Row.token;
import static driver.Row.url;
import static driver.Timing.once;
import static driver.Timing.paced;
import static driver.Timing.repeat;
import static driver.Timing.sample;
import static driver.Timing.subscriptions;

import java.util.ArrayList;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import quorate.Client;
import quorate.Event;
import quorate.Feed;
import quorate.Quorate;
import quorate.ReadOption;
import quorate.Registration;
import quorate.Step;
import quorate.Value;

/** The rows of Quorate's Java client. Values are JSON text, which neither this driver nor that of NATS parses. */
class QuorateDriver {
    public static void main(String[] arguments) throws Exception {
        serve(new QuorateDriver()::run);
    }

    static Quorate builder(String node) {
        return Quorate.builder().addresses(url(node));
    }

    static Client open(String node) {
        return builder(node).password("admin", setting("password")).connect();
    }

    static Object value(int number) {
        return isBinary ? bytes(number) : Value.json(text(number, of("letters")));
    }

    static Object content(Value value) {
        return isBinary ? value.asBytes() : value.asJson();
    }

    static String path(int number) {
        return branch + "/" + number % of("topics");
    }

    /** Returns when the current values have been handled. */
    static Feed<Event> listen(Client client, String selector, Consumer<Event.Update> receive) {
        var current = new CompletableFuture<Void>();
        var feed = client.subscribe(selector, event -> {
            if (event instanceof Event.Update update) receive.accept(update);
            else if (event instanceof Event.Current) current.complete(null);
        }).join();
        current.join();
        return feed;
    }

    static void echo(Client client) {
        client.requests().handle("echo", asked -> isBinary ? asked.value().asBytes() : Value.json(asked.value().asJson())).join();
    }

    void runOther(String kind, Client client) throws Exception {
        throw new IllegalArgumentException("there is no row of the kind " + kind);
    }

    void run(String kind) throws Exception {
        var counter = new AtomicInteger();
        String all = "?" + branch + "/";
        try (Client client = open("node")) {
            switch (kind) {
                case "write" -> repeat(n -> client.set(path(n), value(n)));
                case "get" -> repeat(n -> content(client.get(path(n)).join().orElseThrow().value()));
                case "fetch" -> once(() -> client.fetch(all).join().size());
                case "first" -> once(() -> {
                    listen(client, all, update -> { content(update.value()); counter.incrementAndGet(); });
                    return counter.get();
                });
                case "receive" -> {
                    listen(client, all, update -> { content(update.value()); if (!update.isInitial()) counter.incrementAndGet(); });
                    sample(counter, true);
                }
                case "subscribe" -> subscriptions(n -> listen(client, ">" + path(n), update -> {}));
                case "request" -> {
                    try (Client other = open("node")) {
                        echo(other);
                        repeat(n -> client.requests().send("echo", value(n)));
                    }
                }
                case "ask" -> repeat(n -> client.requests().send("echo", value(n)));
                case "handle" -> {
                    echo(client);
                    once(() -> 0);
                }
                case "transact" -> repeat(n -> {
                    var steps = new ArrayList<Step>();
                    for (int step = 0; step < of("steps"); step++) steps.add(Step.set(path(n + step), value(n + step * 1000)));
                    return client.transact(steps);
                });
                case "append" -> repeat(n -> client.series("series/0").append(value(n)));
                case "page" -> {
                    var series = client.series("series/0");
                    long last = series.read(ReadOption.limit(1)).join().entries().get(0).id();
                    repeat(n -> series.read(ReadOption.limit(of("each")), ReadOption.before(last - n * 100L % 9800)));
                }
                case "history" -> repeat(n -> client.history(branch + "/0", ReadOption.newestFirst(), ReadOption.limit(of("each")))
                        .join().revisions().get(of("each") - 1));
                case "work" -> {
                    Registration worker = client.queue(branch).work(of("window"), job -> counter.incrementAndGet()).join();
                    sample(counter, false);
                    worker.close();
                    worker.closed().join();
                }
                case "lock" -> repeat(n -> client.lock("lock").join().release());
                case "connect" -> {
                    Quorate builder = builder("node").password("admin", setting("password"));
                    repeat(n -> { (of("users") > 0 ? builder.token(token(n)) : builder).connect().close(); return null; });
                }
                case "paced" -> {
                    try (Client other = open("reader")) {
                        paced((key, value) -> client.set(path(key), Value.json(value)),
                                receive -> listen(other, all, update -> receive.accept(update.value().asJson())));
                    }
                }
                default -> runOther(kind, client);
            }
        }
    }
}
