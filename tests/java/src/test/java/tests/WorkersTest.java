package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import quorate.Client;
import quorate.Event;
import quorate.Quorate;
import quorate.Registration;

class WorkersTest extends ClusterCase {
    private Client withQueue(String name, String lease) throws Exception {
        run("", System.getenv("QUORATE_PROGRAM"), "queues", "put", name, "--select", ">" + name, "--lease", lease);
        return open(admin());
    }

    @Test
    void closingTheWorkerAndThenTheClientFinishesTheRunningJobs() throws Exception {
        Client other = withQueue("closing", "10m");
        var begun = new CountDownLatch(8);
        try (Client client = admin().connect()) {
            Registration worker = client.queue("closing")
                    .work(8, job -> {
                        begun.countDown();
                        Thread.sleep(1_000);
                        client.publish("closing-log", job.id()).join();
                    })
                    .join();
            for (int number = 0; number < 8; number++) {
                other.publish("closing", number).join();
            }
            begun.await();
            worker.close();
        }
        until(() -> run("", System.getenv("QUORATE_PROGRAM"), "queues", "list", "--json")
                .lines()
                .anyMatch(line -> line.contains("\"closing\"") && line.contains("\"done\":8")));
    }

    @Test
    void blockingCallbacksDoNotCostALease() throws Exception {
        Client client = withQueue("callbacks", "4s");
        var attempts = new LinkedBlockingQueue<Integer>();
        var finish = new CountDownLatch(1);
        client.publish("callbacks", 1).join();
        client.queue("callbacks")
                .work(2, job -> {
                    attempts.add(job.attempt());
                    finish.await();
                })
                .join();
        assertEquals(1, next(attempts));
        var callbacks = new CompletableFuture<?>[2_000];
        for (int number = 0; number < callbacks.length; number++) {
            callbacks[number] = client.publish("callbacks-log", number).thenRun(() -> LockSupport.parkNanos(4_000_000));
        }
        CompletableFuture.allOf(callbacks).join();
        finish.countDown();
        assertEquals(List.of(), List.copyOf(attempts));
    }

    @Test
    void aTakeCanWaitForEver() throws Exception {
        Client client = withQueue("endless", "30s");
        var taken = client.queue("endless").take(1, ChronoUnit.FOREVER.getDuration());
        assertEquals(
                List.of(),
                client.queue("endless").take(1, Duration.ofMillis(200)).join());
        client.publish("endless", 1).join();
        assertEquals(1, taken.join().size());
    }

    @Test
    void aListenerThatLeavesItsInterruptFlagSetKeepsItsFeed() throws Exception {
        Client client = open(admin());
        var values = new LinkedBlockingQueue<Long>();
        client.subscribe(">interrupted", event -> {
                    if (event instanceof Event.Update update) {
                        values.add(update.value().asLong());
                    }
                    Thread.currentThread().interrupt();
                })
                .join();
        for (long number = 0; number < 3; number++) {
            client.set("interrupted", number).join();
            assertEquals(number, next(values));
        }
    }

    @Test
    void theRefusalOfAnAddressNamesItsUnderscore() {
        var refusal = assertThrows(
                IllegalArgumentException.class, () -> Quorate.builder().addresses("http://stack_quorate:7403"));
        assertTrue(String.valueOf(refusal.getMessage()).contains("underscore"));
    }
}
