package quorate.protocol;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.regex.PatternSyntaxException;
import java.util.stream.Collectors;

/** Decides which paths a selector matches, as a node does. The node refuses the selectors that are invalid. */
public final class Selector {
    private static final int INVALID = 309;
    private static final int FLAGS = Pattern.DOTALL | Pattern.UNICODE_CASE | Pattern.UNIX_LINES;
    /** In a run of slashes, the last four separate the members of a set. */
    private static final Pattern SEPARATOR = Pattern.compile("/{4}(?!/)");

    private static final Pattern SPECIAL = Pattern.compile("[\\\\.+*?()|\\[\\]{}^$]");
    private static final Set<String> WILDCARDS = Set.of("+", "*", "#");

    /** A member with regular expressions. Every path that it selects begins with the prefix. */
    record Expression(String prefix, Predicate<String> selects) {}

    final String text;
    final Set<String> paths = new LinkedHashSet<>();
    final List<Expression> expressions = new ArrayList<>();

    /** Throws a {@code QuorateException} if a regular expression is invalid. */
    public Selector(String text) {
        this.text = text;
        for (String member : text.startsWith("#") ? SEPARATOR.split(text) : new String[] {text}) {
            add(member.replaceFirst("^#+", ""));
        }
    }

    /** Refuses the wildcards of MQTT and of shells. They form a legal path, so a node would select nothing. */
    public static void refuseWildcards(String text) {
        boolean hasKind = !text.isEmpty() && ">?*#".indexOf(text.charAt(0)) >= 0 && !WILDCARDS.contains(text);
        if (hasKind || Arrays.stream(text.split("/", -1)).noneMatch(WILDCARDS::contains)) {
            return;
        }
        String levels = text.equals("#") ? "+" : text.replaceFirst("/#\\z", "");
        String meant = Arrays.stream(levels.split("/", -1))
                .map(level -> level.isEmpty()
                        ? "%"
                        : WILDCARDS.contains(level)
                                ? ".*"
                                : SPECIAL.matcher(level).replaceAll("\\\\$0"))
                .collect(Collectors.joining("/", "?", levels.equals(text) ? "" : "//"));
        throw new IllegalArgumentException("selectors do not have the wildcards of " + text + ": write '" + meant
                + "', or '>" + text + "' for the topic with this path");
    }

    public boolean matches(String path) {
        for (Expression member : expressions) {
            if (path.startsWith(member.prefix()) && member.selects().test(path)) {
                return true;
            }
        }
        return paths.contains(path);
    }

    private void add(String member) {
        boolean isSplit = member.startsWith("?");
        if (!isSplit && !member.startsWith("*")) {
            paths.add(member.replaceAll("^>?/?|/\\z", ""));
            return;
        }
        String source = member.substring(1).replaceFirst("/{1,2}\\z", "");
        int slashes = member.length() - 1 - source.length();
        Predicate<String> whole = isSplit && SPECIAL.matcher(source).find() ? bySegments(source) : matcher(source);
        expressions.add(new Expression(
                prefix(source, isSplit),
                path -> (slashes != 1 && whole.test(path)) || (slashes != 0 && matchesAncestor(whole, path))));
    }

    private static boolean matchesAncestor(Predicate<String> whole, String path) {
        for (int slash = path.indexOf('/'); slash >= 0; slash = path.indexOf('/', slash + 1)) {
            if (whole.test(path.substring(0, slash))) {
                return true;
            }
        }
        return false;
    }

    private static Predicate<String> bySegments(String source) {
        List<Predicate<String>> parts =
                Arrays.stream(source.split("/", -1)).map(Selector::matcher).toList();
        return path -> {
            String[] names = path.split("/", -1);
            boolean matches = names.length == parts.size();
            for (int at = 0; matches && at < names.length; at++) {
                matches = parts.get(at).test(names[at]);
            }
            return matches;
        };
    }

    private static String prefix(String source, boolean isSplit) {
        var special = SPECIAL.matcher(source);
        if (!special.find()) {
            return source;
        }
        String plain = source.substring(0, special.start());
        if (source.contains("|") || plain.isEmpty()) {
            return isSplit ? plain.substring(0, plain.lastIndexOf('/') + 1) : "";
        }
        // A quantifier can make the last character optional.
        return plain.substring(0, plain.offsetByCodePoints(plain.length(), -1));
    }

    private static Predicate<String> matcher(String source) {
        return SPECIAL.matcher(source).find() ? compile(source).asMatchPredicate() : source::equals;
    }

    private static Pattern compile(String source) {
        try {
            return Pattern.compile(source, FLAGS);
        } catch (PatternSyntaxException error) {
            // A node also knows scripts and properties by their bare names, such as \p{Greek}.
            String name = error.getDescription().replaceFirst("^Unknown character property name (\\{\\w+})$", "$1");
            if (name.startsWith("{") && !name.startsWith("{Is") && source.contains(name)) {
                return compile(source.replace(name, "{Is" + name.substring(1)));
            }
            // A node allows more characters in the name of a group, which has no effect on a match.
            String unnamed = source.replaceFirst("\\(\\?P?<\\w+>", "(");
            if (!unnamed.equals(source)) {
                return compile(unnamed);
            }
            throw Failures.of(
                    INVALID, "the selector has the invalid expression " + source + ": " + error.getDescription());
        }
    }
}
