package quorate;

import com.fasterxml.jackson.core.JsonGenerationException;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.PrettyPrinter;
import com.fasterxml.jackson.core.type.WritableTypeId;
import com.fasterxml.jackson.core.util.JsonGeneratorDelegate;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.StringWriter;
import java.math.BigDecimal;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedSet;
import org.jspecify.annotations.Nullable;

/**
 * Writes JSON in which the entries of maps and the elements of sets are sorted. A node compares values and repeated
 * changes by their bytes, but the order of {@code Map.of} differs in each JVM.
 *
 * <p>The written text is sorted, because Jackson's own option covers neither sets nor keys that are not comparable.
 */
final class OrderedJson extends JsonGeneratorDelegate {
    /** An open array or object, whose members begin at {@code start}. */
    private record Container(int start, boolean isUnordered) {}

    private final StringBuffer text;
    private final Deque<Container> open = new ArrayDeque<>();

    private OrderedJson(JsonGenerator generator, StringBuffer text) {
        super(generator, false);
        this.text = text;
    }

    static String write(ObjectMapper mapper, Object value) throws IOException {
        var written = new StringWriter();
        try (JsonGenerator plain = mapper.createGenerator(written)) {
            plain.setPrettyPrinter(null);
            mapper.writeValue(new OrderedJson(plain, written.getBuffer()), value);
        }
        return written.toString();
    }

    @Override
    public JsonGenerator setPrettyPrinter(@Nullable PrettyPrinter ignored) {
        return this;
    }

    @Override
    public void writeStartObject() throws IOException {
        writeStartObject(null);
    }

    @Override
    public void writeStartObject(@Nullable Object source, int size) throws IOException {
        writeStartObject(source);
    }

    @Override
    public void writeStartObject(@Nullable Object source) throws IOException {
        delegate.writeStartObject(source);
        begin(source);
    }

    @Override
    public void writeStartArray() throws IOException {
        writeStartArray(null);
    }

    @Override
    @SuppressWarnings("deprecation")
    public void writeStartArray(int size) throws IOException {
        writeStartArray(null);
    }

    @Override
    public void writeStartArray(@Nullable Object source, int size) throws IOException {
        writeStartArray(source);
    }

    @Override
    public void writeStartArray(@Nullable Object source) throws IOException {
        delegate.writeStartArray(source);
        begin(source);
    }

    /** The container of a value with a type ID is opened without naming its source. */
    @Override
    public WritableTypeId writeTypePrefix(WritableTypeId id) throws IOException {
        WritableTypeId written = super.writeTypePrefix(id);
        if (id.valueShape.isStructStart()) {
            open.push(new Container(open.pop().start(), isUnordered(id.forValue)));
        }
        return written;
    }

    @Override
    public void writeEndObject() throws IOException {
        end();
        delegate.writeEndObject();
    }

    @Override
    public void writeEndArray() throws IOException {
        end();
        delegate.writeEndArray();
    }

    @Override
    public void writeNumber(double number) throws IOException {
        checkFinite(number);
        delegate.writeNumber(number);
    }

    @Override
    public void writeNumber(float number) throws IOException {
        checkFinite(number);
        delegate.writeNumber(number);
    }

    @Override
    public void writeArray(double[] numbers, int offset, int length) throws IOException {
        for (int at = offset; at < offset + length; at++) {
            checkFinite(numbers[at]);
        }
        delegate.writeArray(numbers, offset, length);
    }

    /** Jackson would write a string in place of the number. */
    private void checkFinite(double number) throws JsonGenerationException {
        if (!Double.isFinite(number)) {
            throw new JsonGenerationException("JSON has no number " + number + ": write null instead", this);
        }
    }

    private boolean isUnordered(@Nullable Object source) {
        return getOutputContext().inObject()
                ? source instanceof Map || source instanceof ObjectNode
                : source instanceof Set && !(source instanceof SortedSet);
    }

    private void begin(@Nullable Object source) throws IOException {
        delegate.flush();
        open.push(new Container(text.length(), isUnordered(source)));
    }

    private void end() throws IOException {
        Container ended = open.pop();
        if (ended.isUnordered() && getOutputContext().getEntryCount() > 1) {
            delegate.flush();
            List<String> members = members(text.substring(ended.start()));
            if (getOutputContext().inObject()) {
                checkKeys(members);
            }
            members.sort(
                    members.stream().allMatch(OrderedJson::isNumber)
                            ? Comparator.<String, BigDecimal>comparing(BigDecimal::new)
                                    .thenComparing(Comparator.naturalOrder())
                            : Comparator.naturalOrder());
            text.replace(ended.start(), text.length(), String.join(",", members));
        }
    }

    /** Different keys, such as 1 and "1", can have the same text, and a reader would lose one of the entries. */
    private void checkKeys(List<String> entries) throws JsonGenerationException {
        var keys = new HashSet<String>();
        for (String entry : entries) {
            String key = entry.substring(0, closingQuote(entry, 0) + 1);
            if (!keys.add(key)) {
                throw new JsonGenerationException("two keys of a map are written as " + key, this);
            }
        }
    }

    static boolean isNumber(String json) {
        return json.startsWith("-") || (!json.isEmpty() && Character.isDigit(json.charAt(0)));
    }

    /** Splits at the commas outside strings and nested containers. */
    private static List<String> members(String content) {
        var members = new ArrayList<String>();
        int start = 0;
        int depth = 0;
        for (int at = 0; at < content.length(); at++) {
            char letter = content.charAt(at);
            if (letter == '"') {
                at = closingQuote(content, at);
            } else if (letter == '[' || letter == '{') {
                depth++;
            } else if (letter == ']' || letter == '}') {
                depth--;
            } else if (letter == ',' && depth == 0) {
                members.add(content.substring(start, at));
                start = at + 1;
            }
        }
        members.add(content.substring(start));
        return members;
    }

    private static int closingQuote(String json, int opening) {
        int at = opening + 1;
        while (at < json.length() - 1 && json.charAt(at) != '"') {
            at += json.charAt(at) == '\\' ? 2 : 1;
        }
        return Math.min(at, json.length() - 1);
    }
}
