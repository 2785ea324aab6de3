package comparison;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import quorate.Client;
import quorate.Event;
import quorate.Quorate;
import quorate.ReadOption;

/** Three nodes with their default settings. */
final class QuorateCluster extends Cluster {
    private static final String PASSWORD = "benchmark-password";
    private static final ObjectMapper MAPPER = new ObjectMapper();

    private final String program;

    QuorateCluster(String program, Path parent) throws IOException, InterruptedException {
        super("Quorate", parent);
        this.program = program;
        Files.writeString(dir.resolve("password"), PASSWORD);
        run("chmod", "600", "password");
        run(program, "cert", "ca", "--dir", ".");
        for (int server : SERVERS) {
            run(program, "cert", "node", "n" + server, "--dir", ".");
            Files.writeString(
                    dir.resolve(server + ".toml"),
                    """
                    name = "n%1$d"
                    dir = "n%1$d"
                    client.listen = "%2$s:7400"
                    peer.listen = "%2$s:7401"
                    http.listen = "%2$s:7402"
                    web = { listen = "%2$s:7403", advertise = "http://%2$s:7403", plain = true }
                    cluster = { seeds = ["127.0.0.11:7401", "127.0.0.12:7401", "127.0.0.13:7401"], expect = 3 }
                    tls = { ca = "ca.pem", certificate = "n%1$d.pem", key = "n%1$d.key" }
                    security.admin_password_file = "password"
                    """
                            .formatted(server, host(server)));
        }
    }

    @Override
    ProcessBuilder command(int server) {
        return new ProcessBuilder(program, "run", "--config", server + ".toml").directory(dir.toFile());
    }

    @Override
    boolean isReady() throws IOException {
        for (int server : processes.keySet()) {
            page(server, "ready");
        }
        return true;
    }

    @Override
    int coordinator() throws IOException {
        return Integer.parseInt(
                MAPPER.readTree(page(processes.keySet().iterator().next(), "status"))
                        .path("leader")
                        .asText()
                        .substring(1));
    }

    /** Returns the updates per second of the Rust client over WebSocket, at the same node as the Java client. */
    double rustRate(int window, long seconds) throws IOException, InterruptedException {
        Files.writeString(
                dir.resolve("client.toml"),
                """
                addresses = ["ws://%s:7403"]
                ca = "ca.pem"
                principal = "admin"
                password_file = "password"
                """
                        .formatted(host(coordinator())));
        String output = run(
                program,
                "bench",
                "publish",
                "--profile=client.toml",
                "--json",
                "--window=" + window,
                "--seconds=" + seconds);
        return MAPPER.readTree(output.lines()
                        .filter(line -> line.startsWith("{"))
                        .findFirst()
                        .orElseThrow())
                .required("rate_per_s")
                .asDouble();
    }

    @Override
    Connection connect() {
        try {
            return new Branch(Quorate.builder()
                    .addresses("http://" + host(coordinator()) + ":7403")
                    .password("admin", PASSWORD)
                    .property("$Conflation", "off")
                    .connect());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static byte[] page(int server, String path) throws IOException {
        try (InputStream answer =
                URI.create("http://" + host(server) + ":7402/" + path).toURL().openStream()) {
            return answer.readAllBytes();
        }
    }

    private record Branch(Client client) implements Connection {
        @Override
        public CompletionStage<?> add(String key, String value) {
            return client.set("map/" + key, value);
        }

        @Override
        public CompletionStage<?> update(String key, String value) {
            return client.set("map/" + key, value);
        }

        @Override
        public void listen(Consumer<String> values) {
            client.subscribe("?map/", event -> {
                        if (event instanceof Event.Update update && !update.isInitial()) {
                            values.accept(update.value().asString());
                        }
                    })
                    .join();
        }

        @Override
        public Set<String> values() {
            return client.fetch("?map/", ReadOption.linearizable()).join().stream()
                    .map(topic -> topic.value().asString())
                    .collect(Collectors.toSet());
        }

        @Override
        public void close() {
            client.close();
        }
    }
}
