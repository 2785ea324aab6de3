package driver;

import static driver.Row.branch;
import static driver.Row.of;
import static driver.Row.serve;
import static driver.Timing.repeat;
import static driver.Timing.sample;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import quorate.Client;
import quorate.Event;

/** Adds the rows that do not compile with the libraries before 0.2.0. */
final class RecentDriver extends QuorateDriver {
    record Sample(long n, String text) {}

    public static void main(String[] arguments) throws Exception {
        serve(new RecentDriver()::run);
    }

    @Override
    void runOther(String kind, Client client) throws Exception {
        var counter = new AtomicInteger(-of("topics"));
        String all = "?" + branch + "/";
        switch (kind) {
            case "patch" -> repeat(n -> client.patch(path(0), List.of(Map.of("op", "replace", "path", "/n", "value", n))));
            case "will" -> repeat(n -> {
                client.setWill(path(0), Map.of("n", n), Duration.ofSeconds(10)).join();
                return client.clearWill();
            });
            case "typed" -> {
                client.subscribe(all, Sample.class, (path, previous, value) -> counter.incrementAndGet()).join();
                sampleAfterCurrent(counter);
            }
            case "batches" -> {
                client.subscribeBatches(all).join().listen(batch -> {
                    for (Event event : batch) {
                        if (event instanceof Event.Update update) {
                            content(update.value());
                            counter.incrementAndGet();
                        }
                    }
                });
                sampleAfterCurrent(counter);
            }
            default -> super.runOther(kind, client);
        }
    }

    /** The counter reaches zero with the last current value. */
    private static void sampleAfterCurrent(AtomicInteger counter) throws Exception {
        while (counter.get() < 0) Thread.sleep(5);
        sample(counter, true);
    }
}
