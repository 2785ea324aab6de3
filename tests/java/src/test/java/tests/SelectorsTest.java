package tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import quorate.Client;
import quorate.Topic;
import quorate.TopicType;
import quorate.Value;
import quorate.protocol.Selector;

class SelectorsTest extends ClusterCase {
    @ParameterizedTest
    @ValueSource(strings = {"paths", "split", "full", "sets"})
    void theMatcherPassesTheCasesOfTheNode(String name) throws Exception {
        var selector = new Selector(">none");
        String source = "";
        int checked = 0;
        for (String line : Files.readAllLines(ROOT.resolve("tests/language/selector_cases/" + name + ".txt"))) {
            String[] words = line.stripLeading().split(" ", 2);
            if (words[0].equals("selector")) {
                source = text(words[1]);
                selector = new Selector(source);
            } else if (words[0].equals("yes") || words[0].equals("no")) {
                assertEquals(words[0].equals("yes"), selector.matches(text(words[1])), source + ":" + line);
                checked++;
            }
        }
        assertTrue(checked > 10);
    }

    @Test
    void theMatcherAgreesWithAFetch() {
        Client client = open(admin());
        var paths = List.of(
                        "ab", "a", "b", "AB", "É", "é", "π", "42", "٤٢", "a\nb", "a.b", "😀", "a😀", "]", "ab/c",
                        "a/b/c")
                .stream()
                .map(name -> "dialect/" + name)
                .toList();
        paths.forEach(path -> client.add(path, TopicType.INT64).join());
        String expressions = "ab? ab|b (ab|b) a.b \\d+ \\w+ \\W (?i)ab (?i)é \\p{Greek} \\p{IsGreek} \\pL \\p{Alpha}+"
                + " \\p{Lowercase}+ \\p{Lu}+ a\\Q.\\Eb a\\Q.b a😀? . [a-z&&[^a]] []a] ^ab$ \\x61{1,2} a\\b.* .*/c a/.*"
                + " (?<n_1>b)";
        for (String expression : expressions.split(" ", -1)) {
            for (String form : List.of("?%s", "*%s", "?%s/", "*%s/", "?%s//", "*%s//", "#dialect/b////?%s")) {
                String text = form.formatted("dialect/" + expression);
                Set<String> fetched = client.fetch(text).join().stream()
                        .map(Topic::path)
                        .filter(paths::contains)
                        .collect(Collectors.toSet());
                assertEquals(
                        fetched,
                        paths.stream().filter(new Selector(text)::matches).collect(Collectors.toSet()),
                        text);
            }
        }
    }

    @Test
    void wildcardsAreAMistakeThatNamesTheSelector() {
        Client client = open(admin());
        Map.of("orders/#", "?orders//", "a/+/b", "?a/.*/b", "#", "?.*//", "$SYS/v1.2/*", "?\\$SYS/v1\\.2/.*")
                .forEach((text, meant) -> assertTrue(
                        assertThrows(IllegalArgumentException.class, () -> client.subscribe(text))
                                .getMessage()
                                .contains("'" + meant + "'"),
                        text));
        client.subscribe(">orders/#").join();
    }

    private static String text(String word) {
        return word.startsWith("\"") ? Value.json(word).asString() : word;
    }
}
