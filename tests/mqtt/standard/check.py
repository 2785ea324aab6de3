"""Tests a program against the numbered statements of MQTT 5.0 that bind a server, and against faults of other servers.

    python3 tests/mqtt/standard/check.py PROGRAM [--port P] [--only PART_OF_A_NAME]

It starts its own nodes, on the ports P to P + 69. statements.txt names the test of each statement.
"""

import argparse
import importlib
import re
import signal
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

HERE = Path(__file__).parent
STATEMENTS = 251
THREADS = 12


def name_of(test: unittest.TestCase) -> str:
    return test.id().rpartition(".")[2]


def all_tests() -> list[unittest.TestCase]:
    """The slowest are first."""
    modules = ["public_faults", "operation", *sorted(path.stem for path in HERE.glob("chapter_*.py")), __name__]
    suites: list[Any] = [unittest.TestLoader().loadTestsFromModule(importlib.import_module(name)) for name in modules]
    return [test for suite in suites for tests in suite for test in tests]


class Table(unittest.TestCase):
    def test_each_statement_has_a_test_or_a_reason(self) -> None:
        lines = (HERE / "statements.txt").read_text().splitlines()
        rows = [line.split(maxsplit=1) for line in lines if line and not line.startswith("#")]
        self.assertEqual((len(rows), len({row[0] for row in rows})), (STATEMENTS, STATEMENTS))
        names = [name_of(test) for test in all_tests()]
        self.assertEqual(len(names), len(set(names)), "two tests have one name")
        for statement, entry in rows:
            self.assertRegex(statement, r"^MQTT-\d(\.\d+){1,2}-\d+$")
            self.assertRegex(entry, r"^(test_\w+|[A-Z].*\.)$")
            self.assertLessEqual(set(re.findall(r"test_\w+", entry)), set(names), statement)


def passes(test: unittest.TestCase) -> bool:
    result = unittest.TestResult()
    test.run(result)
    for failed, trace in result.failures + result.errors:
        print(f"FAILED {failed}\n{trace}", flush=True)
    return result.wasSuccessful()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--port", type=int, default=22000)
    parser.add_argument("--only", default="")
    arguments = parser.parse_args()
    # The nodes are ended on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.dont_write_bytecode = True
    from mqtt_nodes import Case, started

    tests, begin = [test for test in all_tests() if arguments.only in test.id()], time.monotonic()
    with started(arguments.program, arguments.port, 1) as Case.nodes, ThreadPoolExecutor(THREADS) as pool:
        passed = sum(pool.map(passes, tests))
    print(f"{passed} of {len(tests)} tests passed in {time.monotonic() - begin:.0f} s")
    return 0 if tests and passed == len(tests) else 1


if __name__ == "__main__":
    sys.exit(main())
