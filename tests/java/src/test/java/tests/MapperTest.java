package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import java.math.BigDecimal;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;
import quorate.Client;
import quorate.Condition;
import quorate.Job;
import quorate.QuorateException;
import quorate.Step;
import quorate.TopicType;
import quorate.Value;

class MapperTest extends ClusterCase {
    record Bet(BigDecimal odds, Instant placed, OffsetDateTime starts, Optional<String> note) {}

    record Price(long bestBid) {}

    record Key(int number) {}

    record Typed(
            @JsonTypeInfo(use = JsonTypeInfo.Id.CLASS) Object set,
            @JsonTypeInfo(use = JsonTypeInfo.Id.CLASS) Object map) {}

    private static ObjectMapper snakeCase() {
        return new ObjectMapper()
                .setPropertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)
                .enable(SerializationFeature.INDENT_OUTPUT);
    }

    /** The results are equal for both directions, but iterate in opposite orders. */
    private static Map<Object, Object> nested(boolean isReversed) {
        var inner = new LinkedHashMap<Object, Object>();
        var numbers = new LinkedHashSet<Integer>();
        var texts = new LinkedHashSet<String>();
        var tree = JsonNodeFactory.instance.objectNode();
        for (int number : isReversed ? List.of(10, 2) : List.of(2, 10)) {
            inner.put(new Key(number), List.of(number, 1));
            numbers.add(number);
            texts.add(number + "\\\",]");
            tree.put("n" + number, number);
        }
        var entries = new ArrayList<Map.Entry<Object, Object>>(List.of(
                Map.entry(7, List.of(inner)),
                Map.entry("numbers", numbers),
                Map.entry("texts", texts),
                Map.entry("tree", tree),
                Map.entry("typed", new Typed(numbers, inner))));
        var outer = new LinkedHashMap<Object, Object>();
        while (!entries.isEmpty()) {
            var entry = entries.remove(isReversed ? entries.size() - 1 : 0);
            outer.put(entry.getKey(), entry.getValue());
        }
        return outer;
    }

    @Test
    void equalMapsGiveEqualBytes() {
        assertEquals(nested(true), nested(false));
        String expected =
                """
                {"7":[{"Key[number=10]":[10,1],"Key[number=2]":[2,1]}],"numbers":[2,10],\
                "texts":["10\\\\\\",]","2\\\\\\",]"],"tree":{"n10":10,"n2":2},\
                "typed":{"set":["java.util.LinkedHashSet",[2,10]],\
                "map":{"@class":"java.util.LinkedHashMap","Key[number=10]":[10,1],"Key[number=2]":[2,1]}}}\
                """;
        for (Client client : List.of(open(admin()), open(admin().mapper(snakeCase())))) {
            client.set("equal", nested(false)).join();
            assertEquals(Optional.empty(), client.set("equal", nested(true)).join());
            assertEquals(
                    expected, client.get("equal").join().orElseThrow().value().asJson());
            assertEquals(1, client.remove("equal").join());
        }
    }

    @Test
    void aMeaningfulOrderIsKept() {
        var ranking = new TreeSet<Integer>(Comparator.reverseOrder());
        ranking.addAll(List.of(1, 2));
        assertEquals(
                "[[2,1],[4,3]]", Value.of(List.of(ranking, new int[] {4, 3})).asJson());
        assertEquals(
                "[{\"b\":1,\"a\":2}]",
                Value.of(Set.of(Value.json("{\"b\":1,\"a\":2}"))).asJson());
    }

    @Test
    void whatJsonCannotHoldThrows() {
        for (Object value : List.of(
                Map.of("odds", Double.NaN),
                List.of(Float.POSITIVE_INFINITY),
                new double[] {1, Double.NaN},
                Map.of(1, "number", "1", "text"))) {
            assertThrows(IllegalArgumentException.class, () -> Value.of(value));
        }
    }

    @Test
    void timesOptionalsAndDecimalsWorkByDefault() {
        var bet = new Bet(
                new BigDecimal("2.10"),
                Instant.parse("2027-01-08T17:00:00.123456789Z"),
                OffsetDateTime.parse("2027-01-09T15:00+01:00"),
                Optional.empty());
        Value value = Value.of(List.of(bet));
        assertEquals(
                """
                [{"odds":2.10,"placed":"2027-01-08T17:00:00.123456789Z","starts":"2027-01-09T15:00:00+01:00","note":null}]\
                """,
                value.asJson());
        assertEquals(List.of(bet), value.as(new TypeReference<List<Bet>>() {}));
        assertEquals(Map.of("a", 2.1), Value.json("{\"a\":2.10}").as(Map.class));
    }

    @Test
    void scalarsAreReadIfTheyFit() {
        assertEquals("open", Value.json("\"open\"").asString());
        for (Value hundred : List.of(Value.of(100), Value.of(100.0), Value.json("100"), Value.json("1e2"))) {
            assertEquals(100, hundred.asLong());
            assertEquals(100, hundred.as(Integer.class));
            assertEquals(100.0, hundred.asDouble());
        }
        assertTrue(Double.isNaN(Value.of(Double.NaN).asDouble()));
        for (Value misfit : List.of(Value.of(1.5), Value.of(Double.NaN), Value.json("1e999999999"), Value.of(true))) {
            assertThrows(IllegalStateException.class, misfit::asLong);
        }
        assertEquals("100", Value.of(100).asString());
        assertEquals(100, Value.of("100").asLong());
        assertEquals(1.5, Value.of("1.5").asDouble());
        assertThrows(IllegalStateException.class, () -> Value.of(1L << 40).as(Integer.class));
    }

    @Test
    void aStepKeepsTheValueThatItWasGiven() {
        Client client = open(admin());
        var reused = new ArrayList<>(List.of(1));
        Step step = Step.set("reused", reused);
        reused.add(2);
        client.transact(List.of(step)).join();
        assertEquals("[1]", client.get("reused").join().orElseThrow().value().asJson());
    }

    @Test
    void theOwnMapperConvertsEverything() throws Exception {
        run("", System.getenv("QUORATE_PROGRAM"), "queues", "put", "mapped", "--select", ">mapped/job");
        Client client = open(admin().mapper(snakeCase()));
        var price = new Price(5);
        var events = values(client, ">mapped/topic");
        var received = new ArrayList<Value>();

        client.set("mapped/topic", price).join();
        client.publish("mapped/topic", price).join();
        client.transact(List.of(
                        Step.check("mapped/topic", Condition.value(Condition.Operator.IS, price)),
                        Step.set("mapped/step", price),
                        Step.publish("mapped/job", price)))
                .join();
        received.addAll(List.of(next(events), next(events)));
        received.add(client.get("mapped/step").join().orElseThrow().value());
        received.add(client.history("mapped/step").join().revisions().get(0).value());
        Job job = client.queue("mapped").take(1, Duration.ofSeconds(60)).join().get(0);
        received.add(job.value());

        client.requests()
                .handle("mapped", request -> request.value().as(Price.class))
                .join();
        received.add(client.requests().send("mapped", price).join());

        var series = Map.of("TIME_SERIES", "true", "TIME_SERIES_RETAINED_RANGE", "limit 9");
        client.add("mapped/series", TopicType.JSON, series).join();
        client.series("mapped/series").append(price).join();
        received.add(
                client.series("mapped/series").read().join().entries().get(0).value());

        for (Value value : received) {
            assertEquals("{\"best_bid\":5}", value.asJson());
            assertEquals(price, value.as(Price.class));
        }
        failure(
                QuorateException.ConditionFailed.class,
                open(admin()).set("mapped/topic", 0, Condition.value(Condition.Operator.IS, price)));
    }
}
