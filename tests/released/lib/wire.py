"""A client of the JSON protocol of 504c78ec (docs/protocol.md), written from the page and not from the project's code.

It is part of the promise: a program that speaks the protocol as it was then must still work.
"""

import base64
import json
import os
import socket
import struct
import threading
from collections.abc import Callable

from testkit.exact_json import Json


class Refused(Exception):
    def __init__(self, what: Json) -> None:
        super().__init__(json.dumps(what, ensure_ascii=False))
        self.what = what
        self.code = what.get("code")


class Session:
    """One connection; `resume` continues an earlier session with what `facts` has given."""

    def __init__(self, port: int, hello: Json, host: str = "127.0.0.1", timeout: float = 20) -> None:
        self.timeout = timeout
        self.socket = socket.create_connection((host, port), timeout)
        self.socket.settimeout(None)
        key = base64.b64encode(os.urandom(16)).decode()
        self.socket.sendall(
            (
                f"GET /v1/ws HTTP/1.1\r\nHost: {host}:{port}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                f"Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\n"
                "Sec-WebSocket-Protocol: quorate.json.1\r\n\r\n"
            ).encode()
        )
        head = b""
        while b"\r\n\r\n" not in head:
            more = self.socket.recv(1)
            if not more:
                raise ConnectionError("closed during the upgrade")
            head += more
        if b" 101 " not in head.split(b"\r\n")[0]:
            raise ConnectionError(head.decode(errors="replace"))
        self.sending = threading.Lock()
        self.commands: dict[int, str] = {}
        self.answers: dict[int, Json] = {}
        self.reads: dict[int, Json] = {}
        self.events: list[Json] = []
        self.changed = threading.Condition()
        self.ended: str | None = None
        self.newest: str | None = None
        self.send({"hello": {"version": 1, "client": "compat/1", **hello}})
        first = self._message()
        line = json.loads(first.split("\n")[0])
        if "welcome" not in line:
            raise Refused(line.get("refused", line))
        self.welcome = line["welcome"]
        self.number = self.welcome["last_request"]
        self.correlation = 0
        for rest in first.split("\n")[1:]:
            if rest:
                self._take(json.loads(rest))
        threading.Thread(target=self._read, daemon=True).start()

    def send(self, line: Json) -> None:
        data = json.dumps(line, ensure_ascii=False).encode()
        self._frame(1, data)

    def _frame(self, kind: int, data: bytes) -> None:
        head = bytes([0x80 | kind])
        if len(data) < 126:
            head += bytes([0x80 | len(data)])
        elif len(data) < 65536:
            head += bytes([0x80 | 126]) + struct.pack(">H", len(data))
        else:
            head += bytes([0x80 | 127]) + struct.pack(">Q", len(data))
        # A mask of zeros is a mask.
        with self.sending:
            self.socket.sendall(head + b"\0\0\0\0" + data)

    def _exactly(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            more = self.socket.recv(count - len(data))
            if not more:
                raise ConnectionError("closed")
            data += more
        return data

    def _message(self) -> str:
        text = b""
        while True:
            first, second = self._exactly(2)
            length = second & 0x7F
            if length == 126:
                (length,) = struct.unpack(">H", self._exactly(2))
            elif length == 127:
                (length,) = struct.unpack(">Q", self._exactly(8))
            data = self._exactly(length)
            kind = first & 0xF
            if kind == 9:
                self._frame(10, data)
            elif kind == 8:
                raise ConnectionError(f"closed by the node: {data!r}")
            elif kind in (0, 1, 2):
                text += data
                if first & 0x80:
                    return text.decode()

    def _read(self) -> None:
        try:
            while True:
                for line in self._message().split("\n"):
                    if line:
                        self._take(json.loads(line))
        except (OSError, ConnectionError) as error:
            with self.changed:
                self.ended = self.ended or str(error)
                self.changed.notify_all()

    def _take(self, line: Json) -> None:
        with self.changed:
            if "ok" in line:
                first, count, index = line["ok"]
                for at in range(count):
                    self.answers[first + at] = {"index": index}
            elif "n" in line:
                self.answers[line["n"]] = line
            elif "r" in line:
                self.reads[line["r"]] = line["reply"]
            elif "throttled" in line:
                # This command and all later ones were not accepted.
                first, wait_ms = line["throttled"]["first"], line["throttled"]["retry_ms"]
                threading.Timer(wait_ms / 1000, self._send_again, [first]).start()
            elif "close" in line:
                self.ended = json.dumps(line)
            elif "beat" in line:
                pass
            else:
                self.events.append(line)
                if "p" in line:
                    self.newest = line["p"]
            self.changed.notify_all()

    def _wait(self, found: Callable[[], Json], what: str) -> Json:
        with self.changed:
            self.changed.wait_for(lambda: found() is not None or self.ended, self.timeout)
            answer = found()
        if answer is None:
            raise TimeoutError(f"{what}: {self.ended or 'no answer in time'}")
        return answer

    def _send_again(self, first: int) -> None:
        for number, line in list(self.commands.items()):
            if number >= first and number not in self.answers:
                self._frame(1, line.encode())

    def begin(self, command: Json) -> int:
        return self.begin_text(json.dumps(command, ensure_ascii=False))

    def begin_text(self, command: str) -> int:
        """For values whose spelling counts."""
        self.number += 1
        self.commands[self.number] = f'{{"n":{self.number},"command":{command}}}'
        self._frame(1, self.commands[self.number].encode())
        return self.number

    def answer(self, number: int) -> Json:
        answer = self._wait(lambda: self.answers.get(number), f"command {number}")
        if "refused" in answer:
            raise Refused(answer["refused"])
        return answer

    def command(self, command: Json) -> Json:
        return self.answer(self.begin(command))

    def read(self, query: Json, level: str = "local") -> Json:
        self.correlation += 1
        number = self.correlation
        self.send({"r": number, "read": {"level": level, "deadline_ms": 15000, "query": query}})
        reply = self._wait(lambda: self.reads.get(number), f"read {query}")
        answer = reply["answer"]
        if isinstance(answer, dict) and "refused" in answer:
            raise Refused(answer["refused"])
        return answer

    def until(self, holds: Callable[[Json], object], what: str) -> Json:
        """Waits until `holds` is true of one of the events, and returns that."""
        return self._wait(lambda: next((event for event in self.events if holds(event)), None), what)

    def lose(self) -> None:
        """Ends the connection as a crash does: the cluster keeps the session."""
        # Closing alone would wait for the thread that reads.
        self.socket.shutdown(socket.SHUT_RDWR)
        self.socket.close()

    def goodbye(self) -> None:
        self.send({"goodbye": True})
        with self.changed:
            self.changed.wait_for(lambda: self.ended, 5)
        self.socket.close()


def password(principal: str, word: str) -> Json:
    return {"credentials": {"password": {"principal": principal, "password": word}}}
