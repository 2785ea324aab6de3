package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.math.BigDecimal;
import java.util.List;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import quorate.Client;
import quorate.Condition;
import quorate.Event;
import quorate.QuorateException;
import quorate.ReadOption;
import quorate.Requests;
import quorate.Step;
import quorate.TimeSeries;
import quorate.TopicType;
import quorate.Value;
import quorate.WriteOption;

class ValuesTest extends ClusterCase {
    @Test
    void valuesArriveExactlyByEveryWay() throws Exception {
        Client client = open(admin());
        client.requests().handle("echo", Requests.Request::value).join();
        var events = values(client, "?exact/");
        var samples = List.of(
                Long.MIN_VALUE,
                Double.NaN,
                Double.NEGATIVE_INFINITY,
                0.1,
                "",
                "a\n\"\\🌍,\"v\":",
                new byte[] {0, -1},
                true,
                Value.json("{\"value\": 1.10,\n\"v\":[123456789012345678901234567890]}"),
                Value.json("\":\""),
                Value.json("-7"));
        for (int number = 0; number < samples.size(); number++) {
            Value value = Value.of(samples.get(number));
            String path = "exact/" + number;
            client.set(path, value).join();
            assertEquals(value, next(events));
            assertEquals(value, client.get(path).join().orElseThrow().value());
            assertEquals(
                    value,
                    client.history(path, ReadOption.newestFirst(), ReadOption.limit(1))
                            .join()
                            .revisions()
                            .get(0)
                            .value());
            assertEquals(value, client.requests().send("echo", value).join());
        }
    }

    @Test
    void aDecimalIsComparedWithATopicOfAnyType() {
        Client client = open(admin());
        var limit = new BigDecimal("5.5");
        for (Value five : List.of(Value.of(5), Value.of(5.0), Value.json("5"))) {
            String path = "compared/" + five.type();
            client.set(path, five).join();
            failure(
                    QuorateException.ConditionFailed.class,
                    client.set(path, 6, Condition.value(Condition.Operator.GREATER, limit)));
            client.set(path, 6, Condition.value(Condition.Operator.LESS, limit)).join();
        }
        client.set("compared/flag", true).join();
        client.set("compared/flag", false, Condition.value(Condition.Operator.EQUAL, true))
                .join();
    }

    @Test
    void badInputFailsOnlyItsCall() {
        Client client = open(admin());
        assertThrows(IllegalArgumentException.class, () -> client.set("bad", "🌍".substring(1)));
        assertThrows(IllegalArgumentException.class, () -> Value.json("1}}\n{\"goodbye\":true"));
        assertThrows(IllegalArgumentException.class, () -> client.publish("bad", 1, Condition.missing()));
        assertThrows(IllegalArgumentException.class, () -> client.set("bad", client.get("bad")));
        assertTrue(failure(QuorateException.NoSuchTopic.class, client.set("bad", 1, WriteOption.existing()))
                .getMessage()
                .matches("cannot set bad.*"));
        failure(QuorateException.LimitReached.class, client.requests().send("bad", "x".repeat(1_500_000)));
        failure(QuorateException.LimitReached.class, client.set("bad", "é".repeat(1_500_000)));
        assertEquals(
                309, failure(QuorateException.class, client.subscribe("?(")).code());
        client.requests()
                .handle("bad", request -> switch (request.value().asString()) {
                    case "large" -> "x".repeat(1_500_000);
                    case "deep" -> Value.json("[".repeat(900) + "]".repeat(900));
                    case "reason" ->
                        throw new Requests.Rejection("🌍".repeat(400_000).substring(1));
                    default -> throw new IOException("a secret");
                })
                .join();
        for (String kind : List.of("large", "reason", "other")) {
            var error = failure(QuorateException.class, client.requests().send("bad", kind));
            assertEquals(605, error.code(), kind);
            assertFalse(error.getMessage().contains("secret"));
        }
        client.requests().send("bad", "deep").handle((value, error) -> true).join();
        assertTrue(client.get("bad").join().isEmpty());
    }

    @Test
    void aStepAddsItsTopicUnlessItMustNot() {
        Client client = open(admin());
        var onlyExisting = List.of(Step.set("steps/new", 1, WriteOption.existing()));
        var refused = failure(QuorateException.class, client.transact(onlyExisting));
        assertEquals(301, refused.code());
        client.transact(List.of(Step.set("steps/new", 2))).join();
        client.transact(onlyExisting).join();
    }

    @Test
    void aTransactionIsOneBatch() throws Exception {
        Client client = open(admin());
        var batches = new LinkedBlockingQueue<List<Event>>();
        client.subscribeBatches("?batch/[ab]").join().listen(batches::add);
        assertEquals(List.of(new Event.Current()), next(batches));
        for (int value : List.of(1, 2, 3)) {
            client.transact(Stream.of("a", "b", "c")
                    .map(name -> Step.set("batch/" + name, value))
                    .toList());
        }
        assertEquals(
                List.of(4, 2, 2),
                List.of(
                        next(batches).size(),
                        next(batches).size(),
                        next(batches).size()));
    }

    @Test
    void aFollowerJoinsARunningSeriesWithoutAGap() throws Exception {
        Client client = open(admin());
        client.add(
                        "running",
                        TopicType.INT64,
                        Map.of("TIME_SERIES", "true", "TIME_SERIES_RETAINED_RANGE", "limit 1000"))
                .join();
        TimeSeries series = client.series("running");
        var entries = new LinkedBlockingQueue<TimeSeries.Entry>();
        series.follow(1_000).thenAccept(feed -> feed.listen(change -> entries.addAll(change.entries())));
        IntStream.range(0, 200).forEach(number -> series.append(number).join());
        for (int number = 0; number < 200; number++) {
            assertEquals(number, next(entries).value().asLong());
        }
        var page = series.read(ReadOption.after(5), ReadOption.before(9), ReadOption.limit(2))
                .join();
        assertEquals(
                List.of(6L, 7L),
                page.entries().stream().map(TimeSeries.Entry::id).toList());
        assertTrue(page.hasMore());
    }
}
