package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static tests.SubscriptionsTest.all;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import quorate.Client;
import quorate.Event;
import quorate.SessionControl;
import quorate.Step;
import quorate.TopicType;

class SlowListenersTest extends ClusterCase {
    private static final int VALUE_BYTES = 20_000;
    /** Together, the values are twice as large as the queues of a client. */
    private static final int COUNT = 420;

    /** So many values fit into what a node sends ahead, so the node itself skips none of them. */
    private static final int GROUP = 20;

    private static final int QUEUED_MAX = (4 << 20) / VALUE_BYTES + 2;

    private final CompletableFuture<Boolean> released = new CompletableFuture<>();

    @Test
    void valuesAreSkippedForAStalledListenerWhileOtherFeedsFlow() throws Exception {
        Client client = open(admin());
        client.add("skipped/price", TopicType.STRING, Map.of("PUBLISH_VALUES_ONLY", "true"))
                .join();
        var stalled = stalled(client, "?skipped/");
        var flowing = values(client, ">skipped/price");
        for (int first = 0; first < COUNT; first += GROUP) {
            for (int number = first; number < first + GROUP; number++) {
                client.set("skipped/price", text(number));
                client.publish("skipped/price", "\n" + number);
                client.transact(List.of(Step.set("skipped/debit", number), Step.set("skipped/credit", number)));
            }
            for (int number = first; number < first + GROUP; number++) {
                assertEquals(text(number), next(flowing).asString());
                assertEquals("\n" + number, next(flowing).asString());
            }
        }
        released.complete(true);
        long skipped = 0;
        int prices = 0;
        int messages = 0;
        int legs = 0;
        String price = "";
        while (legs < 2 * COUNT) {
            Event event = next(stalled);
            if (event instanceof Event.Lagged lagged) {
                skipped += lagged.skipped();
            } else if (event instanceof Event.Update update && update.isTransient()) {
                assertEquals("\n" + messages++, update.value().asString());
            } else if (event instanceof Event.Update update && update.path().equals("skipped/price")) {
                price = update.value().asString();
                prices++;
            } else if (event instanceof Event.Update update) {
                assertEquals(legs++ / 2, update.value().asLong());
            }
        }
        assertEquals(COUNT, messages);
        assertEquals(COUNT, prices + skipped);
        assertEquals(text(COUNT - 1), price);
        assertTrue(prices <= QUEUED_MAX, prices + " values were queued");
    }

    @ParameterizedTest
    @ValueSource(strings = {"session", "topic", "messages"})
    void whatMayNotBeSkippedWaitsInTheNodeBesideWrites(String reason) throws Exception {
        Client client = open(admin());
        String path = "kept/" + reason;
        client.add(
                        path,
                        TopicType.STRING,
                        Map.of(
                                "PUBLISH_VALUES_ONLY",
                                "true",
                                "CONFLATION",
                                reason.equals("topic") ? "off" : "conflate"))
                .join();
        var stalled = stalled(client, path);
        var witness = values(client, path);
        if (reason.equals("session")) {
            open(admin())
                    .sessions()
                    .byId(client.sessionId())
                    .setConflation(SessionControl.Conflation.OFF)
                    .join();
        }
        all(
                COUNT,
                number -> reason.equals("messages")
                        ? client.publish(path, text(number)).thenApply(Optional::of)
                        : client.set(path, text(number)));
        // By now, the client would have skipped values.
        Thread.sleep(2_000);
        client.lock(path).join().close();
        assertTrue(witness.size() <= QUEUED_MAX, witness.size() + " values were queued");
        kill(client.node());
        assertTrue(client.get(path).join().isPresent());

        released.complete(true);
        assertInstanceOf(Event.Subscribed.class, next(stalled));
        assertInstanceOf(Event.Current.class, next(stalled));
        for (int number = 0; number < COUNT; number++) {
            var update = assertInstanceOf(Event.Update.class, next(stalled));
            assertEquals(text(number), update.value().asString());
            assertEquals(text(number), next(witness).asString());
        }
    }

    @Test
    void aListenerWithAFullQueueCanJoinAWriteAReadAndASubscription() throws Exception {
        Client client = open(admin());
        opened.add(() -> released.complete(true));
        var results = new LinkedBlockingQueue<String>();
        client.subscribe("joining", event -> {
                    if (event instanceof Event.Current && released.join()) {
                        client.set("joined", "written").join();
                        results.add(client.get("joined")
                                .join()
                                .orElseThrow()
                                .value()
                                .asString());
                        client.subscribe("joined", String.class, (path, previous, value) -> results.add(value))
                                .join();
                    }
                })
                .join();
        all(COUNT, number -> client.publish("joining", text(number)));
        released.complete(true);
        assertEquals(List.of("written", "written"), List.of(next(results), next(results)));
    }

    @Test
    void aSubscriptionOpensBesideAFullQueue() throws Exception {
        Client client = open(admin());
        stalled(client, "unread");
        client.set("beside", 1).join();
        all(COUNT, number -> client.publish("unread", text(number)));
        assertEquals(1, next(values(client, "beside")).asLong());
    }

    @Test
    void blockedAndSlowListenersLeaveTheOthersTheirTurn() throws Exception {
        Client client = open(admin());
        opened.add(() -> released.complete(true));
        var blocked = new CountDownLatch(30);
        all(
                30,
                row -> client.subscribe("blocked/" + row, event -> {
                    blocked.countDown();
                    released.join();
                }));
        blocked.await();
        var handled = new AtomicInteger();
        var slow = client.subscribe("crawling", event -> {
                    LockSupport.parkNanos(50_000_000);
                    handled.incrementAndGet();
                })
                .join();
        var quick = values(client, "quick");
        all(2_000, number -> client.publish("crawling", number));
        client.set("quick", 1);
        assertEquals(1, next(quick).asLong());
        assertTrue(handled.get() < 1_000);
        slow.close();
        released.complete(true);
    }

    @Test
    void listenersRunInTheOrderOfTheSession() throws Exception {
        Client client = open(admin());
        var numbers = new LinkedBlockingQueue<Long>();
        all(5, row -> client.add("turns/" + row, TopicType.INT64));
        all(5, row -> client.subscribe("turns/" + row, Long.class, (path, previous, value) -> numbers.add(value)));
        all(200, number -> client.set("turns/" + number * number % 5, number));
        for (long number = 0; number < 200; number++) {
            assertEquals(number, next(numbers));
        }
    }

    private BlockingQueue<Event> stalled(Client client, String selector) {
        opened.add(() -> released.complete(true));
        var events = new LinkedBlockingQueue<Event>();
        client.subscribe(selector, event -> {
                    released.join();
                    events.add(event);
                })
                .join();
        return events;
    }

    private static String text(int number) {
        return "%05d".formatted(number).repeat(VALUE_BYTES / 5);
    }
}
