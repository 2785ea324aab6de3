package quorate.protocol;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;

/** Matches the session's topics with its subscriptions when either appears, so that an event needs no matching. */
final class Routes {
    private final NavigableMap<String, KnownTopic> topics = new TreeMap<>();
    private final Map<String, List<Subscription>> byPath = new HashMap<>();
    private final Map<Subscription, Selector> byExpression = new LinkedHashMap<>();

    Collection<KnownTopic> topics() {
        return topics.values();
    }

    void add(KnownTopic topic) {
        topics.put(topic.path, topic);
        topic.routes.addAll(byPath.getOrDefault(topic.path, List.of()));
        byExpression.forEach((subscription, selector) -> {
            if (selector.matches(topic.path)) {
                topic.routes.add(subscription);
            }
        });
    }

    void remove(KnownTopic topic) {
        topics.remove(topic.path, topic);
        topic.end();
    }

    void forgetTopics() {
        topics.values().forEach(KnownTopic::end);
        topics.clear();
    }

    void add(Subscription subscription, Selector selector) {
        if (selector.expressions.isEmpty()) {
            selector.paths.forEach(path ->
                    byPath.computeIfAbsent(path, first -> new ArrayList<>(1)).add(subscription));
        } else {
            byExpression.put(subscription, selector);
        }
        matching(selector).forEach(topic -> topic.routes.add(subscription));
    }

    /** Returns the topics that the subscription has matched. */
    Collection<KnownTopic> remove(Subscription subscription, Selector selector) {
        byExpression.remove(subscription);
        for (String path : selector.paths) {
            byPath.computeIfPresent(path, (same, all) -> all.remove(subscription) && all.isEmpty() ? null : all);
        }
        var matched = matching(selector);
        matched.forEach(topic -> topic.routes.remove(subscription));
        return matched;
    }

    Collection<KnownTopic> matching(Selector selector) {
        // Only the members of a set can overlap.
        Collection<KnownTopic> found =
                selector.paths.size() + selector.expressions.size() > 1 ? new LinkedHashSet<>() : new ArrayList<>();
        for (String path : selector.paths) {
            KnownTopic topic = topics.get(path);
            if (topic != null) {
                found.add(topic);
            }
        }
        for (Selector.Expression member : selector.expressions) {
            for (KnownTopic topic : topics.tailMap(member.prefix(), true).values()) {
                if (!topic.path.startsWith(member.prefix())) {
                    break;
                }
                if (member.selects().test(topic.path)) {
                    found.add(topic);
                }
            }
        }
        return found;
    }
}
