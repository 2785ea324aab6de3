"""An authentication handler that admits the credentials that a test has registered."""

import json
import threading
import time
import uuid
from contextlib import closing, suppress

from access.fronts import Secret, WebSocket
from access.model import Credential
from testkit.cluster import Cluster
from testkit.exact_json import Json

NAME = "staff"


def properties(credential: Credential) -> dict[str, str]:
    tenant = {"Tenant": credential.tenant} if credential.tenant else {}
    return tenant | {"Rooms": json.dumps(credential.rooms)}


class Handler:
    def __init__(self, cluster: Cluster, secret: Secret) -> None:
        self.cluster, self.secret = cluster, secret
        self.users: dict[str, Credential] = {}
        self.is_over = False
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while not self.is_over:
            with suppress(OSError, ZeroDivisionError), closing(WebSocket(self.cluster, 0)) as client:
                client.log_in(self.secret, {})
                lock = {"name": f"authenticator:{NAME}@{uuid.uuid4().hex}", "scope": "connection", "wait": True}
                client.command({"acquire_lock": lock})
                while not self.is_over and self.decide(client):
                    pass
            time.sleep(0.1)

    def decide(self, client: WebSocket) -> bool:
        """Returns whether this instance still serves."""
        answer = client.ask(lambda session: session.read({"next_credentials": {"handler": NAME, "wait_ms": 2000}}))
        if shown := answer["credentials"].get("shown"):
            decision = {"handler": NAME, "id": shown["id"], "verdict": self.verdict(shown)}
            client.ask(lambda session: session.read({"decide_credentials": decision}))
        return bool(answer["credentials"].get("serves"))

    def verdict(self, shown: Json) -> Json:
        if not (user := self.users.get(shown.get("password"))):
            return "abstain"
        return {"allow": {"roles": user.roles, "properties": properties(user)}}

    def close(self) -> None:
        self.is_over = True
