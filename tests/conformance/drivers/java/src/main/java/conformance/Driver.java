package conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.util.RawValue;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import quorate.Client;
import quorate.Event;
import quorate.Job;
import quorate.Lock;
import quorate.QuorateException;
import quorate.ReadOption;
import quorate.Requests;
import quorate.TimeSeries;
import quorate.Topic;
import quorate.TopicType;
import quorate.Value;
import quorate.Version;
import quorate.WriteOption;

/** The conformance driver of the Java client. {@code tests/conformance/README.md} specifies the calls. */
public final class Driver {
    private static final ObjectMapper MAPPER = new ObjectMapper();
    private static final PrintStream OUTPUT = new PrintStream(System.out, true, UTF_8);

    private final Map<String, Client> clients = new HashMap<>();
    private final Map<String, AutoCloseable> streams = new HashMap<>();
    private final Arguments arguments = new Arguments(streams);

    public static void main(String[] unused) throws Exception {
        var driver = new Driver();
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                send(Collections.singletonMap("result", driver.perform(MAPPER.readTree(line))));
            } catch (CompletionException failure) {
                var error = (QuorateException) failure.getCause();
                Object kind = error instanceof QuorateException.TimedOut
                        ? "timeout"
                        : error.isOutcomeUnknown() ? "unknown" : error.code();
                send(Map.of("error", kind, "step", error.step().orElse(0), "text", error.getMessage()));
            }
        }
        driver.clients.values().forEach(Client::close);
    }

    private Object perform(JsonNode call) throws Exception {
        String name = call.path("call").asText();
        if (name.equals("connect")) {
            clients.put(
                    call.path("client").asText(),
                    Arguments.builder(call).connectAsync().join());
        }
        Client client = clients.get(call.path("client").asText());
        String path = call.path("path").asText();
        String selector = call.path("selector").asText();
        Object value = Arguments.value(call);
        WriteOption[] write = arguments.write(call);
        ReadOption[] read = Arguments.read(call);
        return switch (name) {
            case "connect", "session" ->
                Map.of("id", client.sessions().own().join().id());
            case "add" ->
                client.add(
                                path,
                                TopicType.valueOf(call.path("type").asText().toUpperCase(Locale.ROOT)),
                                Arguments.texts(call.path("properties")))
                        .join();
            case "set" ->
                client.set(path, value, write).join().map(Version::toString).orElse(null);
            case "publish" -> client.publish(path, value, write).join().toString();
            case "transact" ->
                client.transact(
                                call.path("steps")
                                        .valueStream()
                                        .map(arguments::step)
                                        .toList(),
                                write)
                        .join()
                        .toString();
            case "remove" -> client.remove(selector).join();
            case "append" -> client.series(path).append(value, write).join().sequence();
            case "edit" ->
                client.series(path)
                        .edit(call.path("sequence").asLong(), value, write)
                        .join()
                        .sequence();
            case "request" -> json(client.requests().send(path, value).join());
            case "get" -> client.get(path).join().map(Driver::topic).orElse(null);
            case "fetch" ->
                client.fetch(selector, read).join().stream().map(Driver::topic).toList();
            case "series" -> {
                var page = client.series(path).read(read).join();
                yield Map.of(
                        "values",
                        page.entries().stream()
                                .map(entry -> json(entry.value()))
                                .toList(),
                        "more",
                        page.hasMore());
            }
            case "history" -> {
                var past = client.history(path, read).join();
                yield Map.of(
                        "values",
                        past.revisions().stream()
                                .map(entry -> json(entry.value()))
                                .toList(),
                        "purged",
                        !past.isComplete());
            }
            case "subscribe" -> {
                var feed =
                        client.subscribe(selector, event -> report(call, event)).join();
                feed.closed().whenComplete((closed, error) -> emit(call, Map.of("kind", "ended")));
                yield keep(call, feed);
            }
            case "pause" -> {
                var resumed = new CompletableFuture<Boolean>();
                Consumer<Event> blocked = event -> {
                    resumed.join();
                    report(call, event);
                };
                client.subscribe(">" + path, blocked).join();
                yield keep(call, () -> resumed.complete(true));
            }
            case "batches" -> keep(call, client.batches().listen(batch -> reportBatch(call, batch)));
            case "control" ->
                Controls.apply(Controls.chosen(client, call), call).join();
            case "properties" ->
                Controls.chosen(client, call).getProperties().join().values();
            case "patch" -> client.patch(path, value).join().isPresent();
            case "will" ->
                client.setWill(path, value, Duration.ofSeconds(10))
                        .thenApply(set -> true)
                        .join();
            case "follow" ->
                keep(
                        call,
                        client.series(path)
                                .follow(call.path("last").asInt())
                                .join()
                                .listen(follower(call)));
            case "handle" ->
                keep(call, client.requests().handle(path, Driver::echo).join());
            case "lock" -> {
                Optional<Lock> lock = client.tryLock(path).join();
                lock.ifPresent(held -> held.lost().thenRun(() -> emit(call, Map.of("kind", "lost"))));
                yield lock.isPresent() && keep(call, lock.get());
            }
            case "take" ->
                client.queue(call.path("queue").asText()).take(1, Duration.ZERO).join().stream()
                        .map(Driver::job)
                        .findFirst()
                        .orElse(null);
            case "work" -> {
                var queue = client.queue(call.path("queue").asText());
                var worker = queue.work(2, job -> handleJob(client, call, job)).join();
                worker.closed().thenRun(() -> emit(call, Map.of("kind", "stopped")));
                yield keep(call, worker);
            }
            case "stop", "resume", "close" -> {
                streams.getOrDefault(call.path("stream").asText(), client).close();
                yield true;
            }
            default -> throw new IllegalArgumentException("unknown call: " + name);
        };
    }

    private boolean keep(JsonNode call, AutoCloseable stream) {
        streams.put(call.path("stream").asText(), stream);
        return true;
    }

    private static Object job(Job job) {
        return Map.of(
                "path", job.path(), "value", json(job.value()), "attempt", job.attempt(), "receipt", job.receipt());
    }

    private static void handleJob(Client client, JsonNode call, Job job) throws InterruptedException {
        emit(call, job(job));
        if (job.value().equals(Value.of("slow"))) {
            Thread.sleep(4_000);
            client.sessions().own().join();
        } else if (job.value().equals(Value.of("quiet"))) {
            Thread.sleep(2_000);
        } else if (job.value().equals(Value.of("crash"))) {
            Runtime.getRuntime().halt(70);
        } else if (job.value().equals(Value.of("close"))) {
            client.close();
        } else if (job.value().equals(Value.of("busy"))) {
            // The blocking callbacks take the 10 s.
            IntStream.range(0, 4_000)
                    .mapToObj(number -> client.publish("busy", number).handle((result, error) -> {
                        LockSupport.parkNanos(2_500_000);
                        return number;
                    }))
                    .toList()
                    .forEach(CompletableFuture::join);
        } else if (job.value().equals(Value.of("fail"))) {
            throw new IllegalStateException("as requested");
        } else if (job.value().equals(Value.of("reject"))) {
            job.reject("as requested").join();
        }
    }

    private static Object echo(Requests.Request request) {
        if (request.value().equals(Value.of("reject"))) {
            throw new Requests.Rejection("as requested");
        }
        return request.value().type() == TopicType.BINARY ? request.value() : Map.of("echo", json(request.value()));
    }

    private static Consumer<TimeSeries.Change> follower(JsonNode call) {
        var values = new TreeMap<Long, Object>();
        return change -> {
            if (change.isSnapshot()) {
                values.clear();
            }
            change.entries().forEach(entry -> values.put(entry.id(), json(entry.value())));
            emit(call, Map.of("values", values.values()));
        };
    }

    private static void report(JsonNode call, Event event) {
        if (event instanceof Event.Update update) {
            emit(
                    call,
                    Map.of(
                            "kind",
                            "value",
                            "path",
                            update.path(),
                            "value",
                            json(update.value()),
                            "headers",
                            update.headers(),
                            "transient",
                            update.isTransient()));
        } else if (event instanceof Event.Unsubscribed gone) {
            emit(call, Map.of("kind", "unsubscribed", "path", gone.path()));
        } else if (event instanceof Event.Reset) {
            emit(call, Map.of("kind", "reset"));
        } else if (event instanceof Event.Lagged) {
            emit(call, Map.of("kind", "lagged"));
        }
    }

    private static void reportBatch(JsonNode call, List<Event> batch) {
        List<Object> values = batch.stream()
                .filter(Event.Update.class::isInstance)
                .map(event -> json(((Event.Update) event).value()))
                .toList();
        if (!values.isEmpty()) {
            emit(call, Map.of("values", values));
        }
    }

    private static Object topic(Topic topic) {
        return Map.of(
                "path",
                topic.path(),
                "value",
                json(topic.value()),
                "version",
                topic.version().map(Version::toString).orElse(""));
    }

    private static Object json(Value value) {
        if (value.type() == TopicType.BINARY && !value.isNull()) {
            return Map.of("hex", HexFormat.of().formatHex(value.asBytes()));
        }
        return new RawValue(value.asJson());
    }

    private static void emit(JsonNode call, Object event) {
        send(Map.of("stream", call.path("stream"), "event", event));
    }

    private static void send(Object line) {
        try {
            OUTPUT.println(MAPPER.writeValueAsString(line));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
