package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import quorate.Client;
import quorate.SessionState;
import quorate.TopicType;
import quorate.Value;
import quorate.Verdict;
import quorate.Version;

class FailoverTest extends ClusterCase {
    @Test
    void updatesArriveOnceAndInOrderThroughFiveKills() throws Exception {
        int count = Integer.getInteger("updates", 6_000);
        Client client = open(admin().timeout(Duration.ofMinutes(2)));
        client.add("counter", TopicType.INT64, Map.of("CONFLATION", "off")).join();
        Client reader = open(admin());
        var values = values(reader, ">counter");
        var writes = new ArrayList<CompletableFuture<Optional<Version>>>();
        for (int part = 0; part < 5; part++) {
            awaitNodes();
            long victim = pid((part % 2 == 0 ? reader : client).node());
            int first = writes.size();
            while (writes.size() < first + count / 5) {
                writes.add(client.set("counter", writes.size()));
            }
            writes.get(first + 100).join();
            ProcessHandle.of(victim).orElseThrow().destroyForcibly();
            writes.forEach(write -> assertTrue(write.join().isPresent()));
        }
        client.set("counter", count).join();
        for (int number = 0; number <= count; number++) {
            assertEquals(Value.of(number), next(values));
        }
    }

    @Test
    void clientsWithOwnIdentitiesAndTopicsFailOverTogether() throws Exception {
        int count = Integer.getInteger("clients", 30);
        rules(
                "set authentication handlers [\"system\" \"fleet\"]\nset \"DEVICE\" default path permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]");
        opened.add(() -> rules("set authentication handlers []"));
        open(admin())
                .handleAuthentication(
                        "fleet", login -> Verdict.allowAs(login.token().orElseThrow(), "DEVICE"))
                .join();
        var fleet = new LinkedHashMap<Client, BlockingQueue<Value>>();
        for (int number = 0; number < count; number++) {
            Client device =
                    open(admin().token("device" + number).renewSession(false).timeout(Duration.ofMinutes(2)));
            fleet.put(device, values(device, ">fleet/" + device.sessionId()));
        }
        kill(fleet.keySet().iterator().next().node());
        var writes = fleet.keySet().stream()
                .map(device -> device.set("fleet/" + device.sessionId(), device.sessionId()))
                .toList();
        writes.forEach(CompletableFuture::join);
        for (var device : fleet.entrySet()) {
            assertEquals(device.getKey().sessionId(), next(device.getValue()).asString());
        }
    }

    @Test
    void aNodeWithoutAQuorumCountsAsDisconnected() throws Exception {
        var state = new AtomicReference<SessionState>();
        Client client = open(admin().onStateChange(state::set));
        var others = Stream.of("n1", "n2", "n3")
                .filter(node -> !node.equals(client.node()))
                .toList();
        try {
            for (String node : others) {
                signal("STOP", pid(node));
            }
            until(() -> state.get() == SessionState.DISCONNECTED);
        } finally {
            for (String node : others) {
                signal("CONT", pid(node));
            }
        }
        until(() -> state.get() != SessionState.DISCONNECTED);
        client.set("quorate", 1).join();
    }

    @Test
    void aFrozenNodeIsLeft() throws Exception {
        Client client = open(admin());
        String frozen = client.node();
        signal("STOP", pid(frozen));
        try {
            client.set("thawed", 1).join();
            assertNotEquals(frozen, client.node());
        } finally {
            signal("CONT", pid(frozen));
        }
    }
}
