package tests;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ManualTest extends ClusterCase {
    /** The first example is a whole program. The others run inside it, each in its own block. */
    @Test
    void theExamplesRun(@TempDir Path dir) throws Exception {
        var blocks = new ArrayList<>(Pattern.compile("(?s)```java\n(.*?)```")
                .matcher(Files.readString(ROOT.resolve("docs/clients/java.md")))
                .results()
                .map(block -> block.group(1))
                .toList());
        String program = blocks.remove(0)
                .replace("http://127.0.0.1:7403", System.getenv("QUORATE_URLS"))
                .replace("quorate-dev", CLUSTER.toString());
        String rest = blocks.stream().map(block -> "\n{\n" + block + "}\n").collect(Collectors.joining());
        Files.writeString(dir.resolve("Hello.java"), program.replace("\n        }\n    }\n}", rest + "}}}"));
        run("", System.getenv("QUORATE_PROGRAM"), "queues", "put", "mail", "--select", "?mail//");
        String output = run("", JAVA, "-cp", System.getProperty("java.class.path"), dir + "/Hello.java");
        var promised = Pattern.compile("// prints (.*)")
                .matcher(program + rest)
                .results()
                .map(line -> line.group(1))
                .toList();
        assertTrue(promised.size() > 4 && output.lines().toList().containsAll(promised), output);
    }
}
