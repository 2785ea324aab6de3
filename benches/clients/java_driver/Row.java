package driver;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;

/** The present row, its values, and the conversation with the harness, which harness/driver.py describes. */
final class Row {
    interface Runner {
        void run(String kind) throws Exception;
    }

    private static final ObjectMapper JSON = new ObjectMapper();
    private static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));
    private static JsonNode row;
    private static byte[] noiseBytes;
    private static String noise;
    private static long stride;
    private static int span;
    static String branch;
    static boolean isBinary;

    static void serve(Runner runner) throws Exception {
        for (String line; (line = INPUT.readLine()) != null; ) {
            row = JSON.readTree(line);
            branch = setting("branch");
            isBinary = row.get("binary").asBoolean();
            noiseBytes = Files.readAllBytes(Path.of(setting("noise")));
            noise = new String(noiseBytes, StandardCharsets.UTF_8);
            stride = of("stride");
            span = of("span");
            try {
                runner.run(setting("kind"));
                say(Map.of("done", true));
            } catch (Exception error) {
                error.printStackTrace();
                say(Map.of("error", error.toString()));
            }
        }
        System.exit(0);
    }

    static String setting(String field) {
        return row.get(field).asText();
    }

    static int of(String field) {
        return row.get(field).asInt();
    }

    static double seconds(String field) {
        return row.get(field).asDouble();
    }

    static String url(String field) {
        return row.get("urls").get(of(field)).asText();
    }

    static String token(int number) {
        return row.get("tokens").get(number % row.get("tokens").size()).asText();
    }

    static String text(int number, int letters) {
        int start = (int) (number * stride % span);
        return "{\"n\":" + number + ",\"text\":\"" + noise.substring(start, start + letters) + "\"}";
    }

    static byte[] bytes(int number) {
        if (!isBinary) return text(number, of("letters")).getBytes(StandardCharsets.UTF_8);
        int start = (int) (number * stride % span);
        return Arrays.copyOfRange(noiseBytes, start, start + of("size"));
    }

    private static void say(Map<String, ?> fields) throws Exception {
        System.out.println(JSON.writeValueAsString(fields));
    }

    static void start() throws Exception {
        say(Map.of("start", true));
    }

    static void report(long ops, double seconds, Times times, String note) throws Exception {
        var fields = new HashMap<String, Object>(Map.of("ops", ops, "seconds", seconds, "note", note));
        if (times != null) fields.putAll(Map.of("p50", times.millis(0.5), "p99", times.millis(0.99)));
        say(fields);
        INPUT.readLine();
    }
}
