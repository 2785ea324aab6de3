#!/usr/bin/env python3
"""An hour of churn on three nodes, and then the removal of 1 GB of topics.

Topics, views and clients of every front come and go, and readers read the past. The run passes if:

- after the first third of the time, the resident memory of each node grows by less than 5 %, and is within the
  formula of `docs/operate/sizing.md`. Growth compares the median of the last five minutes with the median of the
  five minutes after the first third, since a single sample may include a snapshot or a password hash.
- within a minute after the removal, each node is within 100 MiB of its memory when it was empty.

The nodes keep 512 MiB of log, so that the log and its index have their final size after a quarter of an hour. A run
of less than an hour scales these times and the sizes of log and journal. A full run needs 10 GB of disk space.

Exit codes: 0 passed, 1 failed, 2 cannot run.
"""

from __future__ import annotations

import collections
import contextlib
import itertools
import pathlib
import statistics
import sys
import threading
import time
from collections.abc import Callable

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from fronts import DONE, FRONTS, LOST, Counter, Front, Http, text_of
from nodes import MIB, NODES, PATIENCE_S, Nodes, arguments, judge, say, within

GROWTH_MAX = 0.05
KEPT_MIB_MAX, RETURN_S = 100, 60
BASE_MIB, JOURNAL_MIB, LOG_MIB = 192, 64, 512
# Of the steps of each client, this part may fail: a busy machine can cause an election.
FAILED_PART_MAX = 0.02
# Each second, these many topics are added and as many are removed, and these many small and large values are replaced.
CHURNED, SMALL_UPDATES, LARGE_UPDATES = 40, 100, 12
SMALL_TOPICS, LARGE_TOPICS, LARGE_BYTES = 2_000, 60, 60_000
# The topics that are removed at the end: their part of the bytes, and the size of their values.
BULK = ((0.1, 200), (0.4, 5_000), (0.5, 100_000))
BATCH_BYTES = 4_000_000


def update(client: Http, values: list[tuple[str, bytes]]) -> str:
    """Sets these topics with one request. Returns DONE or the first refusal."""
    lines = b"".join(b'{"path":"%s","value":%s}\n' % (path.encode(), value) for path, value in values)
    status, text = client.request("POST", "/v1/updates", lines)
    refusals = [line for line in text.splitlines() if "error" in line]
    return DONE if status == 200 and not refusals else f"{status} {(refusals or [text])[0][:200]}"


class Churn:
    """The clients of the hour. Each method with the parameter `step` is one step of a client."""

    def __init__(self, nodes: Nodes, scale: float) -> None:
        self.nodes, self.scale = nodes, scale
        self.counter = Counter(nodes)
        self.lock = threading.Lock()
        self.outcomes: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
        self.subscribers: collections.deque[Front] = collections.deque()

    def start(self) -> None:
        for _ in range(3):
            self.counter.count()
        code, _, errors = self.nodes.call("n1", "views", "put", "copies", "map ?churn// to copies/<path(1)>")
        if code:
            self.nodes.fault(f"the view is refused: {errors}")
        clients: list[tuple[Callable[[int], str], float]] = [
            (self.count, 1),
            (self.replace_values, 1),
            (self.replace_topics, 1),
            (self.write_once, 1),
            (self.replace_subscriber, 2),
            (self.replace_view, 15),
            (self.read_past, 15),
        ]
        for client, interval_s in clients:
            self.nodes.spawn(self.repeat, client, interval_s)

    def repeat(self, client: Callable[[int], str], interval_s: float) -> None:
        due = time.monotonic()
        for step in itertools.count():
            # After a long delay it continues at its usual rate, since a burst would be another load.
            due = max(due + interval_s, time.monotonic() - 5)
            if self.nodes.stopping.wait(due - time.monotonic()):
                break
            try:
                outcome = client(step)
            except LOST as error:
                outcome = repr(error)
            with self.lock:
                self.outcomes[client.__name__][outcome] += 1
        while client == self.replace_subscriber and self.subscribers:
            self.subscribers.pop().close()

    def http(self, step: int) -> contextlib.closing[Http]:
        return contextlib.closing(Http(self.nodes, NODES[step % len(NODES)]))

    def front(self, step: int) -> Front:
        return list(FRONTS.values())[step % len(FRONTS)](self.nodes, NODES[step % len(NODES)])

    def count(self, step: int) -> str:
        return self.counter.count()

    def replace_values(self, step: int) -> str:
        small = range(step * SMALL_UPDATES, (step + 1) * SMALL_UPDATES)
        large = range(step * LARGE_UPDATES, (step + 1) * LARGE_UPDATES)
        values = [(f"small/{number % SMALL_TOPICS}", text_of(100, number)) for number in small]
        values += [(f"large/{number % LARGE_TOPICS}", text_of(LARGE_BYTES, number)) for number in large]
        with self.http(step) as client:
            return update(client, values)

    def replace_topics(self, step: int) -> str:
        """Every topic has a new name, and lives for 20 steps."""
        with self.http(step) as client:
            status, text = client.request("DELETE", f"/v1/topics?select=?churn/{step % 20}/")
            values = [(f"churn/{step % 20}/{step}-{number}", text_of(200, step)) for number in range(CHURNED)]
            return update(client, values) if status == 200 else f"{status} {text[:200]}"

    def write_once(self, step: int) -> str:
        with contextlib.closing(self.front(step)) as client:
            return client.set(f"churn/{step % 20}/client-{step}", text_of(1_000, step))

    def replace_subscriber(self, step: int) -> str:
        """Ten subscribers are connected. Each one stalls, and vanishes without ending its session."""
        if len(self.subscribers) >= 10:
            self.subscribers.popleft().close()
        for subscriber in self.subscribers:
            with contextlib.suppress(OSError):
                subscriber.keep_alive()
        self.subscribers.append(self.front(step))
        self.subscribers[-1].subscribe("copies" if step % 2 else "churn")
        return DONE

    def replace_view(self, step: int) -> str:
        put = ("put", "passing", f"map ?churn// to passing/{step}/<path(1)>")
        code, _, errors = self.nodes.call(
            NODES[step % len(NODES)], "views", *(("remove", "passing") if step % 2 else put)
        )
        return errors[-200:] if code else DONE

    def read_past(self, step: int) -> str:
        """From up to five minutes ago. The journal has less than the last two."""
        age_s = (1 + step % 5) * 60 * self.scale
        return self.counter.read_past(NODES[step % len(NODES)], age_s, over_quic=step % 2 == 0)

    def report(self) -> None:
        for client, outcomes in self.outcomes.items():
            say(f"{client}: {dict(outcomes.most_common(4))}")
            failed = outcomes.total() - outcomes[DONE] - outcomes["reset"]
            if not outcomes[DONE] or failed > FAILED_PART_MAX * outcomes.total():
                self.nodes.fault(f"{failed} of {outcomes.total()} steps of {client} have failed")


def soak(nodes: Nodes, seconds: float, scale: float) -> None:
    churn = Churn(nodes, scale)
    churn.start()
    began, reported = time.monotonic(), 0.0
    # For each node, the time and the resident memory.
    samples: dict[str, list[tuple[float, float]]] = {node: [] for node in NODES}
    peaks = {"state_bytes": 0.0, "reader_bytes": 0.0, "journal_bytes": 0.0}
    while (now := time.monotonic() - began) < seconds:
        if not nodes.all_run():
            return
        for node in NODES:
            samples[node].append((now, nodes.memory_mib(node)))
        metrics = nodes.metrics(NODES[len(samples["n1"]) % len(NODES)])
        peaks = {name: max(peak, metrics.get(name, 0) / MIB) for name, peak in peaks.items()}
        if now >= reported + seconds / 30:
            reported = now
            sizes = ", ".join(f"{name} {metrics.get(name + '_bytes', 0) / MIB:.0f}" for name in ("state", "journal"))
            say(
                f"minute {now / 60:.1f}: resident {nodes.memories()}, {sizes}, {nodes.total_cpu_seconds():.0f} s of CPU"
            )
        time.sleep(min(2, seconds / 120))
    nodes.stop_clients()
    churn.report()
    if peaks["journal_bytes"] < 0.9 * journal_mib(scale):
        nodes.fault("the load was too light to fill the journal")
    # The state may take two thirds of the spare memory.
    formula = BASE_MIB + journal_mib(scale) + 1.5 * peaks["state_bytes"] + peaks["reader_bytes"]
    for node in NODES:
        settled = [(at, mib) for at, mib in samples[node] if at >= seconds / 3] or samples[node][-1:]
        first = statistics.median(mib for at, mib in settled if at <= settled[0][0] + seconds / 12)
        last = statistics.median(mib for at, mib in settled if at >= settled[-1][0] - seconds / 12)
        peak, growth = max(mib for _, mib in settled), last / first - 1
        say(f"{node}: from {first:.1f} to {last:.1f} MiB, {growth:+.1%}; at most {peak:.0f}, formula {formula:.0f}")
        if growth >= GROWTH_MAX:
            nodes.fault(f"{node} has grown by {growth:.1%}")
        if peak > formula:
            nodes.fault(f"{node} had {peak:.0f} MiB, but the formula gives {formula:.0f}")


def add_bulk(nodes: Nodes, bulk_bytes: float) -> None:
    for part, size in BULK:
        count, per_batch = round(part * bulk_bytes / size), min(BATCH_BYTES // size, 5_000)
        for first in range(0, count, per_batch):
            numbers = range(first, min(first + per_batch, count))
            values = [(f"bulk/{size}/{number // 1000}/{number}", text_of(size, number)) for number in numbers]
            for _ in range(5):
                try:
                    with contextlib.closing(Http(nodes, "n1")) as client:
                        outcome = update(client, values)
                except LOST as error:
                    outcome = repr(error)
                if outcome == DONE:
                    break
                time.sleep(2)
            else:
                nodes.fault(f"topics cannot be added: {outcome}")
                return
        say(f"added {count} topics of {size} bytes: resident {nodes.memories()}")


def add_and_remove(nodes: Nodes, bulk_bytes: float, empty: dict[str, float]) -> None:
    add_bulk(nodes, bulk_bytes)
    if not within(PATIENCE_S, lambda: all(nodes.metrics(node).get("state_bytes", 0) > bulk_bytes for node in NODES), 1):
        nodes.fault("not all nodes have the topics")
        return
    code, output, errors = nodes.call("n1", "topics", "remove", "?bulk/", seconds=10 * PATIENCE_S)
    removed = time.monotonic()
    say(f"removal: {output.strip() or errors}")
    if code:
        nodes.fault(f"the removal has failed: {errors}")
        return
    returned: dict[str, float] = {}
    while (now := time.monotonic() - removed) < RETURN_S and nodes.all_run():
        for node in NODES:
            if nodes.memory_mib(node) <= empty[node] + KEPT_MIB_MAX:
                returned.setdefault(node, now)
        time.sleep(0.5)
    for node in NODES:
        kept = nodes.memory_mib(node) - empty[node]
        when = f"after {returned[node]:.0f} s" if node in returned else "never"
        say(f"{node}: peak {nodes.memory_mib(node, 'VmHWM'):.0f} MiB, within {KEPT_MIB_MAX} MiB of empty {when}")
        say(f"{node}: {kept:.0f} MiB more than its {empty[node]:.0f} MiB when empty, {RETURN_S} s after the removal")
        if kept > KEPT_MIB_MAX:
            nodes.fault(f"{node} keeps {kept:.0f} MiB")


def journal_mib(scale: float) -> int:
    return max(1, round(JOURNAL_MIB * scale))


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--minutes", type=float, default=60, help="the length of the churn (60)")
    parser.add_argument("--only-removal", action="store_true", help="skip the churn")
    parser.add_argument("--megabytes", type=float, default=1000, help="the size of the removed values, up to 1000")
    options = parser.parse_args()
    scale = 1 if options.only_removal else min(1, options.minutes / 60)
    log_mib = max(8, round(LOG_MIB * scale))
    settings = [
        'limits.memory_bytes = "2560MiB"',
        f'limits.journal_bytes = "{journal_mib(scale)}MiB"',
        f'log.retain_bytes = "{log_mib}MiB"',
        f'log.segment_bytes = "{max(4, log_mib // 8)}MiB"',
    ]

    def trial(nodes: Nodes) -> None:
        # An empty node has no topics, but has checked a password, for which it keeps a buffer.
        for node in NODES:
            status, text = nodes.request(node, "web", "GET", "/v1/topics/absent", seconds=PATIENCE_S)
            if status != 404:
                nodes.fault(f"{node} answers the read of an absent topic with {status} {text[:200]}")
        time.sleep(10)
        empty = {node: nodes.memory_mib(node) for node in NODES}
        say(f"empty: resident {nodes.memories()}")
        if not options.only_removal:
            soak(nodes, options.minutes * 60, scale)
        if nodes.all_run():
            add_and_remove(nodes, options.megabytes * 1e6, empty)

    return judge(lambda: Nodes(options, settings), trial)


if __name__ == "__main__":
    sys.exit(main())
