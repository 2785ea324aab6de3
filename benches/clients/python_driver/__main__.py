"""`python -m python_driver quorate|blocking|nats`. harness/driver.py describes the conversation."""

import asyncio
import json
import sys
import traceback
from importlib import import_module

from row import Row

from python_driver.timing import say

# Importing only one client keeps the other's objects away from the garbage collector.
client = import_module(f"python_driver.{sys.argv[1]}_rows")
for line in iter(sys.stdin.readline, ""):
    try:
        asyncio.run(client.run(Row(**json.loads(line))))
        say(done=True)
    except Exception as error:
        traceback.print_exc()
        say(error=repr(error))
