package tests;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import quorate.Client;
import quorate.Quorate;
import quorate.QuorateException;

class TlsTest extends ClusterCase {
    @Test
    void onlyTheGivenCaIsTrusted(@TempDir Path dir) throws Exception {
        String program = System.getenv("QUORATE_PROGRAM");
        int port = URI.create(System.getenv("QUORATE_URLS").split(",", -1)[0]).getPort() + 50;
        run("", program, "cert", "ca", "--dir", dir.toString());
        run("", program, "cert", "node", "n1", "--host", "127.0.0.1", "--dir", dir.toString());
        Files.writeString(
                dir.resolve("node.toml"),
                """
                name = "n1"
                dir = "data"
                web.listen = "127.0.0.1:%d"
                client.listen = "127.0.0.1:%d"
                peer.listen = "127.0.0.1:%d"
                http.listen = "127.0.0.1:%d"
                tls = { ca = "ca.pem", certificate = "n1.pem", key = "n1.key" }
                security.admin_password_file = "%s/admin.password"
                """
                        .formatted(port, port + 1, port + 2, port + 3, CLUSTER));
        Process node = start("env", "-i", program, "run", "--config", dir + "/node.toml");
        Quorate builder = admin().addresses("https://127.0.0.1:" + port);
        assertTrue(assertThrows(QuorateException.class, builder::connect)
                .getMessage()
                .contains("is not trusted"));
        String plain = assertThrows(QuorateException.class, admin().addresses("http://127.0.0.1:" + port)::connect)
                .getMessage();
        assertTrue(plain.endsWith("begin the address with https://") && !plain.contains("within"), plain);
        Quorate encrypted = admin().addresses(System.getenv("QUORATE_URLS").replace("http:", "https:"));
        String needless =
                assertThrows(QuorateException.class, encrypted::connect).getMessage();
        assertTrue(needless.contains("does not use TLS") && !needless.contains("within"), needless);
        assertThrows(IllegalArgumentException.class, () -> builder.ca(dir.resolve("n1.key")));
        String pem = Files.readString(dir.resolve("ca.pem"));
        for (var encoding : List.of(UTF_8, StandardCharsets.UTF_16LE)) {
            Path saved = Files.writeString(dir.resolve("saved.pem"), "\uFEFF" + pem.replace("\n", "\r\n"), encoding);
            try (Client client = builder.ca(saved).connect()) {
                String text = encoding.name().repeat(50_000);
                client.set("secure", text).join();
                assertEquals(text, next(values(client, ">secure")).asString());
            }
        }
        node.destroyForcibly().waitFor();
    }
}
