"""Generates rules, logins and revocations, and compares what each protocol allows with a model of the manual.

In each round, access changes once, new clients log in, and all clients try reads and writes. The administrator then sets
every topic, and each subscriber must receive exactly those that it may read. Every few rounds, the leader is killed.
The default seeds must also contradict each fault that is planted in the model. The test needs openssl, and uses 30 ports.
"""

import argparse
import itertools
import sys
import time
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path
from random import Random

TESTS = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TESTS / "identity"), str(TESTS / "released/lib"), str(TESTS)]

from access.changes import COLOURS, Changes
from access.fronts import Command, EventStream, Front, Http, Mqtt, Subscriber, Watch, WebSocket, persist
from access.model import Credential, Fault
from access.scene import Scene
from access.visitor import Visitor
from testkit.cluster import Cluster
from testkit.ports import free_ports
from testkit.reporting import START, say

SEEDS, ROUNDS = [4], 48
FRONTS: list[type[Front]] = [Http, Http, EventStream, WebSocket, WebSocket, Mqtt, Command, Watch]
LOGINS_PER_ROUND = 3
ROUNDS_PER_FAILOVER, ROUNDS_WITHOUT_NODE = 16, 4


class Run:
    def __init__(self, scene: Scene, seed: int, cleanup: ExitStack) -> None:
        self.scene, self.cluster, self.seed, self.cleanup = scene, scene.cluster, seed, cleanup
        self.changes = Changes(scene, Random(seed))
        self.visitors: list[Visitor] = []
        self.numbers = itertools.count()
        self.logins: Counter[str] = Counter()

    def dice(self, purpose: object) -> Random:
        """Separate dice keep an unplanned reconnection from changing the rest of the run."""
        return Random(f"{self.seed} {self.scene.round} {purpose}")

    def play(self, rounds: int) -> None:
        self.scene.stamp()
        self.changes.begin()
        for self.scene.round in range(1, rounds + 1):
            self.scene.log(f"--- round {self.scene.round}, after {time.monotonic() - START:.1f} s")
            self.disturb()
            self.change()
            self.scene.await_nodes()
            self.scene.check_views()
            for visitor in self.visitors:
                if self.scene.ends_sessions_late and visitor.number not in self.scene.model.logins:
                    visitor.listen()
            self.scene.ends_sessions_late = False
            for visitor in self.visitors:
                dice = self.dice(f"probe {visitor.number}")
                if visitor.number in self.scene.model.logins and dice.random() < 0.5:
                    visitor.probe(dice)
            for _ in range(LOGINS_PER_ROUND):
                self.admit()
            self.scene.stamp()
            for visitor in self.visitors:
                if visitor.is_open:
                    visitor.listen()
                if visitor.is_open and self.dice(f"leave {visitor.number}").random() < 0.15:
                    visitor.leave()
            self.visitors = [visitor for visitor in self.visitors if visitor.is_open]

    def disturb(self) -> None:
        """The next change happens while the clients of a killed node or of a broken connection are away."""
        phase = self.scene.round % ROUNDS_PER_FAILOVER
        if phase == ROUNDS_PER_FAILOVER - ROUNDS_WITHOUT_NODE - 3:
            # The node will take the rules from a snapshot, and from the log behind it.
            self.cluster.run("cluster", "snapshot", code=None)
        elif phase == ROUNDS_PER_FAILOVER - ROUNDS_WITHOUT_NODE - 2:
            leader = self.cluster.until(self.running_leader)
            self.scene.log(f"kill {leader}")
            self.cluster.kill(leader)
            self.scene.is_after_failover = True
        elif phase == ROUNDS_PER_FAILOVER - 2:
            self.cluster.start(*(name for name in self.cluster.names if name not in self.cluster.running))
            self.cluster.ready()
        for visitor in self.visitors:
            if isinstance(visitor.front, Subscriber) and self.dice(f"cut {visitor.number}").random() < 0.1:
                self.scene.log(f"cut {visitor}")
                visitor.front.cut()

    def running_leader(self) -> str | None:
        return leader if (leader := self.cluster.leader()) in self.cluster.running else None

    def change(self) -> None:
        dice = self.dice("assign")
        pages = [(page.number, page.front) for page in self.visitors if isinstance(page.front, WebSocket)]
        if pages and self.scene.round % 12 == 0:
            (number, page), assigned = dice.choice(pages), {dice.choice(["Tenant", "Team"]): dice.choice(COLOURS)}
            self.scene.log(f"assign {assigned} to session {number}")
            control = {"sessions": [page.identifier], "control": {"change": {"set": assigned}}}
            persist(lambda: self.scene.admin.command({"control_sessions": control}))
            self.scene.jury.tell(
                lambda model: number in model.logins and model.logins[number].assigned.update(assigned)
            )
        else:
            self.changes.make_one()
        self.changes.issue_credential()

    def credential(self, dice: Random) -> Credential:
        """Mostly one that works. Otherwise, it is one of the latest that have been withdrawn."""
        valid = [known for known in self.scene.credentials if self.scene.model.admits(known)]
        withdrawn = [known for known in self.scene.credentials if known not in valid]
        if withdrawn and dice.random() < 0.15:
            return dice.choice(withdrawn[-6:])
        kind = dice.choice(sorted({known.kind for known in valid}))
        return dice.choice([known for known in valid if known.kind == kind])

    def admit(self) -> None:
        number = next(self.numbers)
        dice = self.dice(f"login {number}")
        credential = self.credential(dice)
        kind = dice.choice([front for front in FRONTS if front.takes_tickets or credential.kind != "ticket"])
        proposed = {"Tenant": dice.choice(COLOURS), "Team": "blue", "Floor": dice.choice("56")}
        front = self.cleanup.enter_context(closing(kind(self.cluster, dice.randrange(6))))
        visitor = Visitor(self.scene, number, credential, front, proposed if kind is WebSocket else {})
        self.scene.log(f"log in {visitor}")
        visitor.log_in()
        if visitor.is_open:
            self.logins[kind.__name__] += 1
            visitor.probe(dice)
        if visitor.is_open and isinstance(front, Subscriber):
            self.visitors.append(visitor)
        else:
            visitor.leave()


def check(program: str, port: int, seed: int, rounds: int) -> set[Fault]:
    """Returns the planted faults that this seed has not contradicted."""
    history: list[str] = []
    with Cluster.temporary(program, port) as cluster, ExitStack() as cleanup:
        try:
            cluster.create()
            cluster.start()
            cluster.ready()
            scene = cleanup.enter_context(closing(Scene(cluster, history.append)))
            run = Run(scene, seed, cleanup)
            run.play(rounds)
            assert len(cluster.hashes()) == 1, "the nodes have different states"
        except BaseException:
            print(*history, cluster.log_end(), sep="\n")
            print(f"To repeat this: python3 {sys.argv[0]} {program} --seeds {seed} --rounds {rounds}", flush=True)
            raise
    say(f"seed {seed}: {scene.jury.observations} observations agree, with the logins {dict(run.logins)}")
    return set(scene.jury.suspects)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--port", type=int, help="the first port; free ones by default")
    parser.add_argument("--seeds", type=int, nargs="+", default=SEEDS)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    options = parser.parse_args()
    missed = set(Fault)
    for seed in options.seeds:
        missed &= check(options.program, options.port or free_ports(30), seed, options.rounds)
    say(f"{len(Fault) - len(missed)} of {len(Fault)} planted faults were caught")
    if missed:
        print("Not caught:", *sorted(fault.name for fault in missed))
        assert (options.seeds, options.rounds) != (SEEDS, ROUNDS), "the default seeds must catch every planted fault"


if __name__ == "__main__":
    main()
