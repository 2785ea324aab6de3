package prices;

import java.util.concurrent.CompletionException;
import java.util.concurrent.ThreadLocalRandom;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;
import quorate.Client;
import quorate.Condition;
import quorate.Lock;
import quorate.QuorateException;

/** Continues a random walk from the price that the previous writer has left. */
@Component
class PriceWriter {
    private static final Logger LOG = LoggerFactory.getLogger(PriceWriter.class);
    private static final String PATH = "prices/ACME";

    record Price(long tick, long cents, String writer) {}

    private final Client client;
    private final String instance;

    PriceWriter(Client client, @Value("${instance}") String instance) {
        this.client = client;
        this.instance = instance;
    }

    void run() throws InterruptedException {
        while (true) {
            LOG.info("{} is the standby", instance);
            try (Lock lock = client.exclusiveWriter("prices").join()) {
                LOG.info("{} is active", instance);
                publishWhileHeld(lock);
            } catch (CompletionException failure) {
                if (!(failure.getCause() instanceof QuorateException error && isPassing(error))) {
                    throw failure;
                }
                LOG.warn("{} steps back: {}", instance, error.getMessage());
                Thread.sleep(1_000);
            }
        }
    }

    private void publishWhileHeld(Lock lock) throws InterruptedException {
        Price price = client.get(PATH)
                .join()
                .map(topic -> topic.value().as(Price.class))
                .orElse(new Price(0, 10_000, instance));
        while (!lock.isLost()) {
            price = new Price(
                    price.tick() + 1,
                    price.cents() + ThreadLocalRandom.current().nextInt(-5, 6),
                    instance);
            client.set(PATH, price, Condition.held(lock)).join();
            Thread.sleep(200);
        }
    }

    private static boolean isPassing(QuorateException error) {
        return error.isOutcomeUnknown()
                || error instanceof QuorateException.TimedOut
                || error instanceof QuorateException.ConditionFailed
                || error instanceof QuorateException.WriterConflict;
    }
}
