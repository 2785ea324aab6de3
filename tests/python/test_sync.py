"""`quorate.sync`: threads, signals, `fork`, and the end of the program."""

import asyncio
import signal
import subprocess
import sys
import textwrap
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import quorate
import quorate.sync
from dev_cluster import ClusterCase
from quorate.sync._runner import runner


class Signals(unittest.TestCase):
    def test_a_handler_can_make_a_call_while_it_interrupts_another(self) -> None:
        background, results = runner(), []
        wake = background._loop.call_soon_threadsafe

        def handle(*_: object) -> None:
            results.append(background.run(lambda: asyncio.sleep(0, "handler")))

        def interrupt(*_: object) -> None:
            waking.side_effect = wake
            rescue.start()
            signal.raise_signal(signal.SIGTERM)

        def end_hang() -> None:
            results.append("hang")
            wake(background._call_posted)

        rescue = threading.Timer(5, end_hang)
        self.addCleanup(rescue.cancel)
        self.addCleanup(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, handle))
        with patch.object(background._loop, "call_soon_threadsafe", side_effect=interrupt) as waking:
            results.append(background.run(lambda: asyncio.sleep(0, "main")))
        self.assertEqual(results, ["handler", "main"])


class Blocking(ClusterCase):
    def setUp(self) -> None:
        self.password = self.cluster.password()
        self.client = self.enterContext(self.connect())

    def connect(self) -> quorate.sync.Client:
        return quorate.sync.connect(*self.cluster.urls, principal="admin", password=self.password)

    def program(self, text: str) -> subprocess.Popen[str]:
        head = f"""
            import os, signal, sys, threading, quorate.sync
            signal.signal(signal.SIGINT, signal.default_int_handler)
            connect = lambda url={self.cluster.urls[0]!r}: quorate.sync.connect(url, principal="admin", password=sys.argv[1])
        """
        command = [sys.executable, "-u", "-W", "ignore::DeprecationWarning", "-c"]
        command += [textwrap.dedent(head) + textwrap.dedent(text), self.password]
        program = self.enterContext(
            subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        )
        self.addCleanup(program.kill)
        return program

    def test_it_has_every_method_of_the_asyncio_client(self) -> None:
        for name in set(quorate.sync.__all__) - {"connect"}:
            theirs, ours = (
                {method for method in dir(getattr(module, name)) if not method.startswith("_")}
                for module in (quorate, quorate.sync)
            )
            self.assertEqual(ours - {"next"}, theirs, name)

    def test_clients_share_one_thread_and_serve_many(self) -> None:
        self.client.set("shared", 0)

        def count(client: quorate.sync.Client) -> None:
            with client.lock("shared") as lock:
                client.set("shared", client.get("shared") + 1, lock=lock)

        with self.connect() as other, self.client.subscribe("shared") as events, ThreadPoolExecutor(4) as pool:
            list(pool.map(count, [self.client, other] * 4))
            values = (event.value for event in events if event.kind == "value")
            self.assertEqual([next(values) for _ in range(9)], list(range(9)))
            self.assertEqual([thread.name for thread in threading.enumerate()].count("quorate"), 1)

    def test_an_exit_in_a_token_callback_does_not_block_the_clients(self) -> None:
        program = self.program(f"""
            import logging
            quorate._protocol.credentials.RENEWAL_SHARE = 0
            client, warned = connect(), threading.Event()
            logging.getLogger("quorate").addFilter(lambda record: warned.set())
            query = dict(add_token=dict(principal="admin", valid_ms=3_600_000))
            tokens = [client._runner.run(lambda: client._inner._session.read(query, 30))["token"]]
            quorate.sync.connect({self.cluster.urls[0]!r}, token=lambda: tokens.pop() if tokens else sys.exit(3))
            warned.wait()
            print(client.get("nothing", "served"))
        """)
        self.assertEqual((program.communicate(timeout=60)[0], program.returncode), ("served\n", 0))

    def test_time_limits_lose_nothing(self) -> None:
        with self.client.subscribe("late") as events, self.connect() as other:
            self.assertEqual(events.next(timeout=0).kind, "initial")
            with self.assertRaises(TimeoutError):
                events.next(timeout=0.05)
            self.client.set("late", 1)
            self.assertEqual([events.next(timeout=60).kind for _ in range(2)], ["subscribed", "value"])
            lock = self.client.exclusive_writer("late")
            with self.assertRaises(TimeoutError):
                other.exclusive_writer("late", timeout=0.2)
            self.assertIsNone(other.try_lock("writer:late"))
            self.assertEqual([lock.is_held(), lock.release()], [True, True])
            self.assertGreater(other.exclusive_writer("late", timeout=60).sequence, lock.sequence)

    def test_events_change_threads_in_portions_and_still_form_batches(self) -> None:
        self.client.transact(quorate.Set(f"portions/{number:03}", number) for number in range(250))
        with self.client.select("?portions/"), self.client.events() as events:
            self.client.set("portions/000", "later")
            with patch.object(events._runner, "run", wraps=events._runner.run) as run:
                self.assertEqual([next(events).value for _ in range(400)][1::2], list(range(200)))
            self.assertLess(run.call_count, 5)
            batches = events.batches()
            self.assertEqual([len(batches.next(30)) for _ in range(2)], [101, 1])

    def test_closing_the_client_ends_the_loops_of_other_threads(self) -> None:
        def serve(requests: quorate.sync.Stream[quorate.sync.Request]) -> None:
            for request in requests:
                request.respond(2 * request.value) if request.value else request.reject("zero")

        with ThreadPoolExecutor(3) as pool, self.client:
            requests, events = self.client.handle("double"), self.client.subscribe("none")
            servers = [pool.submit(serve, requests) for _ in range(2)]
            kinds = pool.submit(lambda: [event.kind for event in events])
            self.assertEqual([self.client.request("double", number) for number in (1, 2, 3)], [2, 4, 6])
            with self.fails(605, "zero"):
                self.client.request("double", 0)
        self.assertEqual(([server.result() for server in servers], kinds.result()), ([None, None], ["initial"]))
        with self.fails(0, "closed"):
            self.client.get("double")

    def test_ctrl_c_interrupts_a_wait_and_leaves_the_client_usable(self) -> None:
        program = self.program("""
            client = connect()
            events = client.subscribe("interrupted")
            next(events)
            for wait in (events.next, lambda: client.lock("interrupted")):
                try:
                    threading.Timer(0.5, os.kill, (os.getpid(), signal.SIGINT)).start()
                    wait()
                except KeyboardInterrupt:
                    print("interrupted")
            client.set("interrupted", 1)
            print(next(events).kind, next(events).value)
            events.next()
        """)
        with self.client.lock("interrupted"):
            assert program.stdout
            self.assertEqual([program.stdout.readline() for _ in range(3)], ["interrupted\n"] * 2 + ["subscribed 1\n"])
        self.client.lock("interrupted", timeout=30).close()
        program.send_signal(signal.SIGINT)
        self.assertRegex(program.communicate(timeout=60)[1], "KeyboardInterrupt\n$")

    def test_a_forked_process_connects_again_and_leaves_its_parent_alone(self) -> None:
        program = self.program("""
            with connect() as client, client.lock("forked") as lock:
                if not os.fork():
                    try:
                        client.get("forked")
                    except quorate.QuorateError as error:
                        print(error)
                    connect().set("forked", "child")
                    sys.exit()
                os.wait()
                print(client.get("forked"), lock.is_held())
        """)
        error = "this client was connected before the process forked: connect again in each process"
        self.assertEqual(program.communicate(timeout=60), (f"{error}\nchild True\n", ""))

    def test_a_thread_works_after_the_main_thread_and_the_exit_releases_its_lock(self) -> None:
        program = self.program(f"""
            def work():
                threading.main_thread().join()
                connect({self.cluster.urls[0].replace("127.0.0.1", "localhost")!r}).lock("exited")
                print("locked")
            connect()
            threading.Thread(target=work).start()
        """)
        self.assertEqual(program.communicate(timeout=60), ("locked\n", ""))
        self.client.lock("exited", timeout=30).close()
