package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Flow;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledForJreRange;
import org.junit.jupiter.api.condition.JRE;
import quorate.Client;
import quorate.Event;
import quorate.Lock;
import quorate.QuorateException;
import quorate.TopicType;
import quorate.Value;
import quorate.Verdict;
import quorate.protocol.Threads;

class ThreadsTest extends ClusterCase {
    @Test
    void closeFinishesTheChangesAndLeavesNoThread() {
        Client client = admin().connect();
        values(client, ">closing");
        var watch = client.sessions().watch("all").join().listen(event -> {});
        client.handleAuthentication("unused", login -> Verdict.abstain()).join();
        client.lock("closing").join();
        IntStream.range(0, 1_000).forEach(number -> client.lock("closing"));
        var waiting = client.lock("closing");
        var writes = IntStream.range(0, 2_000)
                .mapToObj(number -> client.set("closing", number))
                .toList();
        assertTrue(clientThreads().stream().anyMatch(name -> name.startsWith("HttpClient")));
        client.close();
        assertEquals(List.of(), clientThreads());
        writes.forEach(write -> assertTrue(write.join().isPresent()));
        watch.closed().join();
        for (var late :
                List.of(waiting, client.set("closing", 0), client.get("closing"), client.subscribe(">closing"))) {
            failure(QuorateException.SessionEnded.class, late);
        }
    }

    @Test
    void clientsShareThreadsButEndSeparately() throws Exception {
        int cores = Runtime.getRuntime().availableProcessors();
        var clients =
                IntStream.range(0, 2 * cores).mapToObj(number -> open(admin())).toList();
        assertEquals(
                cores,
                clientThreads().stream().filter("quorate-protocol"::equals).count());
        var feeds = clients.stream().map(client -> values(client, ">shared")).toList();
        clients.subList(0, cores).forEach(Client::close);
        clients.get(cores).set("shared", 1).join();
        for (var feed : feeds.subList(cores, 2 * cores)) {
            assertEquals(Value.of(1), next(feed));
        }
    }

    @Test
    void callbacksMayWaitForEachOtherAndClose() {
        Client client = open(admin());
        var last = new CompletableFuture<Boolean>();
        Lock gate = client.lock("gate").join();
        var blocked = client.lock("gate").thenRun(() -> {
            client.get("none").thenRun(() -> last.complete(true));
            last.join();
            client.close();
        });
        gate.release();
        blocked.join();
        failure(QuorateException.SessionEnded.class, client.get("none"));
    }

    @Test
    void threadsThatRunTheLoopInTurnLoseNoRequest() {
        open(admin()).requests().handle("turns", request -> request.value()).join();
        Client client = open(admin());
        Executor ownThread = task -> new Thread(task).start();
        IntStream.range(0, 4)
                .mapToObj(caller -> CompletableFuture.runAsync(
                        () -> {
                            for (int number = 0; number < 200; number++) {
                                // An interrupt must not close the socket to which the caller writes.
                                Thread.currentThread().interrupt();
                                Value sent = Value.of(caller + "é" + number);
                                assertEquals(
                                        sent,
                                        client.requests().send("turns", sent).join());
                            }
                        },
                        ownThread))
                .toList()
                .forEach(CompletableFuture::join);
    }

    @Test
    void theLoopSurvivesALoggerThatThrows() throws Exception {
        var threads = new Threads(null);
        Logger logger = Logger.getLogger("quorate");
        logger.setFilter(entry -> {
            throw new IllegalStateException("the logger is broken");
        });
        try {
            var later = new CompletableFuture<Boolean>();
            threads.onLoop(() -> Threads.LOG.log(System.Logger.Level.WARNING, "a warning"));
            threads.onLoop(() -> later.complete(true));
            assertTrue(later.get(5, TimeUnit.SECONDS));
        } finally {
            logger.setFilter(null);
            threads.stop();
            threads.awaitEnd();
        }
    }

    @Test
    @EnabledForJreRange(min = JRE.JAVA_21)
    void aVirtualThreadDoesNotRunTheLoop() throws Exception {
        var threads = new Threads(null);
        var onLoopHere = Threads.class.getDeclaredMethod("onLoopHere", Runnable.class);
        onLoopHere.setAccessible(true);
        var runner = new CompletableFuture<String>();
        Runnable task = () -> runner.complete(Thread.currentThread().getName());
        try {
            Thread.class
                    .getMethod("startVirtualThread", Runnable.class)
                    .invoke(null, new FutureTask<>(() -> onLoopHere.invoke(threads, task)));
            assertEquals("quorate-protocol", runner.get(5, TimeUnit.SECONDS));
        } finally {
            threads.stop();
            threads.awaitEnd();
        }
    }

    @Test
    void aSubscriberWithoutDemandLosesNothing() throws Exception {
        Client client = open(admin().bufferBytes(8 << 20));
        client.add("wide", TopicType.BINARY, Map.of("CONFLATION", "off")).join();
        var fast = values(client, ">wide");
        var slow = new LinkedBlockingQueue<Object>();
        var feed = client.subscribe(">wide").join();
        feed.subscribe(new Flow.Subscriber<Event>() {
            @Override
            public void onSubscribe(Flow.Subscription subscription) {
                slow.add(subscription);
            }

            @Override
            public void onNext(Event event) {
                if (event instanceof Event.Update update) {
                    slow.add(update.value());
                }
            }

            @Override
            public void onError(Throwable error) {
                slow.add(error);
            }

            @Override
            public void onComplete() {
                slow.add("complete");
            }
        });
        var demand = (Flow.Subscription) next(slow);
        var sent = new ArrayList<Value>();
        for (var bytes = new byte[100_000];
                sent.size() < 100;
                ThreadLocalRandom.current().nextBytes(bytes)) {
            sent.add(Value.of(bytes));
            client.set("wide", bytes).join();
        }
        assertTrue(slow.isEmpty());
        demand.request(Long.MAX_VALUE);
        for (Value value : sent) {
            assertEquals(value, next(slow));
            assertEquals(value, next(fast));
        }
        feed.close();
        assertEquals("complete", next(slow));
    }

    @Test
    void buffersEndAtTheirLimit() throws Exception {
        Client client = open(admin().bufferBytes(8 << 20));
        String large = "x".repeat(1_000_000);
        IntStream.range(0, 11)
                .forEach(number -> client.set("large/" + number, large).join());
        failure(QuorateException.LimitReached.class, client.subscribe("?large/"));
        assertEquals(11, client.fetch("?large/").join().size());
        var answer = new CompletableFuture<String>();
        open(admin()).requests().handle("held", request -> answer).join();
        var calls = IntStream.range(0, 100)
                .mapToObj(number -> client.requests().send("held", large.substring(900_000)))
                .toList();
        assertFalse(failure(QuorateException.LimitReached.class, calls.get(99)).isOutcomeUnknown());
        answer.complete("done");
        calls.get(0).join();
        until(() -> calls.stream().allMatch(CompletableFuture::isDone));
        assertEquals(11, client.remove("?large/").join());
    }
}
