"""Tests logins against mock providers: `check.py PROGRAM [PORT [TEST...]]`.

It needs openssl and a program with the feature `otlp`, and uses 30 ports.
"""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from logins.exact_changes import ExactChanges
from logins.list_changes import ListChanges
from logins.providers import Providers
from logins.tickets import Tickets

if __name__ == "__main__":
    PORT = int(sys.argv[2]) if len(sys.argv) > 2 else 24100
    ExactChanges.program = ListChanges.program = Providers.program = Tickets.program = sys.argv[1]
    ExactChanges.port = ListChanges.port = Providers.port = Tickets.port = PORT
    unittest.main(argv=[sys.argv[0], *sys.argv[3:]], verbosity=2)
