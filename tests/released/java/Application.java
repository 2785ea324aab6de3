import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import quorate.Client;
import quorate.Condition;
import quorate.Event;
import quorate.Feed;
import quorate.History;
import quorate.Job;
import quorate.Lock;
import quorate.MissingTopics;
import quorate.Quorate;
import quorate.QuorateException;
import quorate.ReadOption;
import quorate.Registration;
import quorate.RequestOption;
import quorate.Requests;
import quorate.SessionControl;
import quorate.SessionEvent;
import quorate.SessionInfo;
import quorate.SessionState;
import quorate.Step;
import quorate.TimeSeries;
import quorate.Topic;
import quorate.TopicType;
import quorate.Value;
import quorate.Verdict;
import quorate.Version;
import quorate.WorkQueue;
import quorate.WriteOption;

/**
 * A program that was written for the Java client of e12e7a56: the calls that its pages in docs/clients describe.
 *
 * <p>Its argument is the web port of a node. PASSWORD and TOKEN have the password and a token of admin. The queue
 * java-mail selects ?java-mail//, and the rules name the authentication handler staff.
 */
public final class Application {
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    public record Stock(int count) {}

    private final String address;
    private final Client client;

    private Application(String address, Client client) {
        this.address = address;
        this.client = client;
    }

    public static void main(String[] arguments) throws Exception {
        String address = "http://127.0.0.1:" + arguments[0];
        var states = new LinkedBlockingQueue<SessionState>();
        Client client = admin(address)
                .reconnectTimeout(PATIENCE)
                .silenceTimeout(PATIENCE)
                .heartbeat(Duration.ofSeconds(2))
                .renewSession(false)
                .bufferBytes(1 << 24)
                .onStateChange(states::add)
                .connect();
        try (client) {
            equal(next(states), SessionState.OPENED);
            client.remove("?java//").join();
            var application = new Application(address, client);
            application.values();
            application.writes();
            application.subscriptions();
            application.series();
            application.locks();
            application.requests();
            application.queues();
            application.control();
            application.logins();
        }
        client.closed().join();
    }

    private static Quorate admin(String address) {
        return Quorate.builder().addresses(address).password("admin", System.getenv("PASSWORD")).timeout(PATIENCE);
    }

    private static void equal(Object found, Object expected) {
        if (!Objects.equals(found, expected)) {
            throw new AssertionError(found + ", not " + expected);
        }
    }

    private static <T> T next(BlockingQueue<T> items) throws InterruptedException {
        return Objects.requireNonNull(items.poll(PATIENCE.toSeconds(), TimeUnit.SECONDS), "nothing has arrived in time");
    }

    private static <T extends QuorateException> T refused(Class<T> kind, CompletableFuture<?> call) {
        try {
            call.join();
        } catch (CompletionException failure) {
            return kind.cast(failure.getCause());
        }
        throw new AssertionError("not refused with " + kind);
    }

    private Value stored(String path, Object value) {
        client.set(path, value, WriteOption.add()).join();
        return client.get(path).join().orElseThrow().value();
    }

    private void values() {
        equal(stored("java/values/text", "on").asString(), "on");
        equal(stored("java/values/long", Long.MIN_VALUE).asLong(), Long.MIN_VALUE);
        equal(stored("java/values/double", 1.0).asDouble(), 1.0);
        equal(stored("java/values/bytes", new byte[] {0, -1}).asBytes()[1], (byte) -1);
        equal(stored("java/values/record", new Stock(3)).as(Stock.class), new Stock(3));
        equal(stored("java/values/json", Value.json("[1,2]")).asJson(), "[1,2]");
        List<Topic> found = client.fetch("?java/values/", ReadOption.linearizable(), ReadOption.limit(2)).join();
        equal(found.stream().map(Topic::path).toList(), List.of("java/values/bytes", "java/values/double"));
        equal(client.remove("?java/values/").join(), 6L);
        refused(QuorateException.NoSuchTopic.class, client.series("java/values/text").append("off"));
    }

    private void writes() {
        equal(client.add("java/lamps", TopicType.JSON, Map.of("CONFLATION", "off")).join(), true);
        Version version = client.set("java/lamps", new Stock(12), Condition.unset()).join().orElseThrow();
        equal(client.set("java/lamps", new Stock(12)).join(), Optional.empty());
        List<Step> steps = List.of(
                Step.check("java/closed", Condition.missing()),
                Step.set("java/lamps", new Stock(11), Condition.version(version)),
                Step.set("java/order", "a lamp", WriteOption.add(), Condition.missing()));
        WriteOption key = WriteOption.idempotencyKey(UUID.randomUUID().toString());
        Version ordered = client.transact(steps, key).join();
        equal(client.transact(steps, key, WriteOption.timeout(PATIENCE)).join(), ordered);
        var error = refused(QuorateException.ConditionFailed.class, client.transact(steps));
        equal(List.of(error.code(), error.isOutcomeUnknown()), List.of(306, false));
        Condition isLow = Condition.field("/count", Condition.Operator.LESS, 12).and(Condition.noField("/closed"));
        client.set("java/lamps", new Stock(20), isLow).join();
        client.transact(List.of(Step.remove("java/order"))).join();
        equal(client.get("java/order", ReadOption.atLeast(ordered)).join(), Optional.empty());

        History past = client.history("java/lamps", ReadOption.newestFirst(), ReadOption.limit(2)).join();
        equal(past.revisions().stream().map(it -> it.value().as(Stock.class).count()).toList(), List.of(20, 11));
        equal(past.revisions().get(1).version(), ordered);
    }

    private void subscriptions() throws InterruptedException {
        client.set("java/plant/state", "on", WriteOption.add()).join();
        var events = new LinkedBlockingQueue<Event>();
        try (Feed<Event> feed = client.subscribe("?java/plant/", events::add).join()) {
            equal(next(events), new Event.Subscribed("java/plant/state", TopicType.STRING));
            var first = (Event.Update) next(events);
            equal(List.of(first.value().asString(), first.isInitial()), List.of("on", true));
            equal(next(events), new Event.Current());
            client.publish("java/plant/state", "ding", WriteOption.headers(Map.of("door", "front"))).join();
            var message = (Event.Update) next(events);
            equal(List.of(message.headers(), message.isTransient()), List.of(Map.of("door", "front"), true));
            client.remove("java/plant/state").join();
            equal(((Event.Unsubscribed) next(events)).path(), "java/plant/state");
        }
        var batches = new LinkedBlockingQueue<List<Event>>();
        try (Feed<List<Event>> feed = client.subscribeBatches("?java/pair/").join()) {
            feed.listen(batches::add);
            client.transact(List.of(
                            Step.set("java/pair/1", 1, WriteOption.add()), Step.set("java/pair/2", 2, WriteOption.add())))
                    .join();
            long updates = 0;
            while (updates == 0) {
                updates = next(batches).stream().filter(Event.Update.class::isInstance).count();
            }
            equal(updates, 2L);
        }
    }

    private void series() throws InterruptedException {
        var properties = Map.of("TIME_SERIES", "true", "TIME_SERIES_RETAINED_RANGE", "limit 100");
        client.add("java/lobby", TopicType.STRING, properties).join();
        TimeSeries lobby = client.series("java/lobby");
        long id = lobby.append("helo").join().sequence();
        lobby.edit(id, "hello").join();
        long lunch = lobby.append("lunch?").join().sequence();
        equal(lobby.read(ReadOption.limit(1)).join().hasMore(), true);
        TimeSeries.Entry entry = lobby.read(ReadOption.before(lunch)).join().entries().get(0);
        equal(List.of(entry.id(), entry.author(), entry.value().asString()), List.of(id, "admin", "hello"));
        equal(lobby.read(ReadOption.edits()).join().entries().size(), 3);
        var changes = new LinkedBlockingQueue<TimeSeries.Change>();
        try (Feed<TimeSeries.Change> feed = lobby.follow(50).join()) {
            feed.listen(changes::add);
            TimeSeries.Change snapshot = next(changes);
            equal(List.of(snapshot.isSnapshot(), snapshot.entries().size()), List.of(true, 2));
            lobby.append("at noon").join();
            equal(next(changes).entries().get(0).value().asString(), "at noon");
        }
    }

    private void locks() {
        try (Client other = admin(address).connect()) {
            Lock lock = client.lock("java/report").join();
            equal(other.tryLock("java/report").join(), Optional.empty());
            client.set("java/report", "done", WriteOption.add(), Condition.held(lock)).join();
            equal(lock.isLost(), false);
            lock.close();
            try (Lock later = other.lock("java/report").join()) {
                equal(later.fencingToken() > lock.fencingToken(), true);
            }
            refused(QuorateException.ConditionFailed.class, client.set("java/report", "late", Condition.held(lock)));
            try (Lock writer = client.exclusiveWriter("java/prices", Lock.Scope.CONNECTION).join()) {
                refused(QuorateException.WriterConflict.class, other.set("java/prices/gold", 1, WriteOption.add()));
                equal(writer.isLost(), false);
            }
        }
    }

    private void requests() throws InterruptedException {
        Requests requests = client.requests();
        Requests.Handler doubling = request -> {
            if (request.value().asLong() < 0) {
                throw new Requests.Rejection("negative for " + request.properties().get("$Principal"));
            }
            return 2 * request.value().asLong();
        };
        Registration handler = requests.handle("java/double", doubling, "$Principal").join();
        equal(requests.send("java/double", 21, RequestOption.spread()).join().asLong(), 42L);
        var rejected = refused(QuorateException.RequestRejected.class, requests.send("java/double", -1));
        equal(rejected.getMessage().contains("negative for admin"), true);
        handler.close();

        try (Client other = admin(address).property("Team", "requests").connect()) {
            other.requests().handleAddressed("java/direct", doubling).join();
            equal(requests.send("java/direct", 2, RequestOption.session(other.sessionId())).join().asLong(), 4L);
            var replies = requests.sendToAll("Team is 'requests'", "java/direct", 3).join();
            equal(replies.get(other.sessionId()).join().asLong(), 6L);
            var notices = new LinkedBlockingQueue<MissingTopics>();
            other.handleMissingTopics("java/quotes", notices::add).join();
            Feed<Event> feed = client.subscribe("?java/quotes/tin//").join();
            equal(next(notices).prefix(), "java/quotes/tin");
            feed.close();
        }
    }

    private void queues() throws InterruptedException {
        WorkQueue queue = client.queue("java-mail");
        client.publish("java-mail/welcome", "ann").join();
        Job job = queue.take(8, PATIENCE).join().get(0);
        equal(List.of(job.path(), job.value().asString(), job.attempt()), List.of("java-mail/welcome", "ann", 1));
        equal(List.of(job.principal(), job.lease()), List.of("admin", Duration.ofSeconds(30)));
        equal(List.of(job.extend().join(), job.retry("busy", Duration.ofMillis(1)).join()), List.of(true, true));
        equal(job.done().join(), false);
        Job again = queue.take(1, PATIENCE).join().get(0);
        equal(List.of(again.id(), again.error(), again.release().join()), List.of(job.id(), Optional.of("busy"), true));
        String receipt = queue.take(1, PATIENCE).join().get(0).receipt();
        client.transact(List.of(Step.done(receipt), Step.publish("java-mail/reminder", "bob"))).join();

        var sent = new LinkedBlockingQueue<String>();
        Registration worker = queue.work(8, taken -> sent.add(taken.value().asString())).join();
        equal(next(sent), "bob");
        worker.close();
        worker.closed().join();
        client.publish("java-mail/invalid", "").join();
        equal(queue.take(1, PATIENCE).join().get(0).reject("no recipient").join(), true);
    }

    private void control() throws InterruptedException {
        var events = new LinkedBlockingQueue<SessionEvent>();
        try (Client trader = admin(address).property("Desk", "7").connect();
                Feed<SessionEvent> watch = client.sessions().watch("Desk is '7'").join()) {
            watch.listen(events::add);
            equal(next(events).kind(), SessionEvent.Kind.PRESENT);
            SessionControl desk = client.sessions().byFilter("Desk is '7'");
            equal(desk.changeRoles(List.of(), List.of("TRADER")).join(), 1);
            equal(next(events).session().roles().contains("TRADER"), true);
            equal(desk.setProperties(Map.of("Tier", "gold")).join(), 1);
            SessionInfo info = client.sessions().list("Tier is 'gold'").join().get(0);
            equal(List.of(info.id(), info.principal(), info.node()), List.of(trader.sessionId(), "admin", "n1"));
            equal(desk.removeProperties("Tier").join(), 1);
            equal(desk.setConflation(SessionControl.Conflation.ALWAYS).join(), 1);
            equal(client.sessions().byId(trader.sessionId()).close().join(), 1);
            refused(QuorateException.class, trader.closed());
        }
    }

    private void logins() {
        Registration handler = client.handleAuthentication("staff", login -> {
                    if (login.token().isPresent()) {
                        return Verdict.allowAs("bob", "CLIENT");
                    }
                    if (!login.principal().equals("ann")) {
                        return Verdict.abstain();
                    }
                    return login.password().equals(Optional.of("open sesame"))
                            ? Verdict.allow("CLIENT").withProperties(Map.of("Floor", "2")).validFor(Duration.ofHours(8))
                            : Verdict.deny("wrong password");
                })
                .join();
        try (Client ann = admin(address).password("ann", "open sesame").connect()) {
            equal(client.sessions().list("Floor is '2'").join().get(0).id(), ann.sessionId());
        }
        try (Client bob = Quorate.builder().addresses(address).token("an opaque token").connect()) {
            equal(client.sessions().list("$Principal is 'bob'").join().get(0).id(), bob.sessionId());
        }
        refused(QuorateException.LoginFailed.class, admin(address).password("ann", "wrong").connectAsync());
        handler.close();
        try (Client byToken = Quorate.builder().addresses(address).token(() -> System.getenv("TOKEN")).connect()) {
            byToken.reauthenticate("admin", System.getenv("PASSWORD"));
            equal(byToken.get("java/report").join().orElseThrow().value().asString(), "done");
        }
    }
}
