"""How a webhook treats the answers, the secrets and the certificate of its receiver."""

import asyncio
import itertools
import ssl

import quorate
from crowds.nodes import AppCluster

from queues.operating import Checks, connect, until
from queues.receiver import Receiver, new_secret


async def gone_pauses(cluster: AppCluster, client: quorate.Client) -> None:
    with Receiver(cluster, 0) as receiver:
        receiver.answer = lambda _: (410, {})
        queue = await receiver.attach("gone", "--attempts 1")
        await client.publish("gone/a", "first")
        await queue.expect(paused=True, waiting=1)
        await client.publish("gone/a", "second")
        await queue.expect(paused=True, waiting=2, dead=0)
        assert len(receiver.requests) == 1, receiver.requests
        receiver.answer = lambda _: (200, {})
        await queue.command("resume")
        await queue.expect_all_done(2)
        assert sorted(request.job["value"] for request in receiver.requests[1:]) == ["first", "second"]


async def busy_uses_no_attempt(cluster: AppCluster, client: quorate.Client) -> None:
    # The first wait is longer than the pause that a node chooses by itself.
    answers = iter([(429, {"Retry-After": "5"}), (503, {"Retry-After": "0"}), (200, {})])
    with Receiver(cluster, 1) as receiver:
        receiver.answer = lambda _: next(answers)
        queue = await receiver.attach("busy", "--attempts 1")
        await client.publish("busy/a", "value")
        await receiver.await_requests(3)
        await queue.expect_all_done(1)
        first, second, _ = receiver.requests
        assert second.arrival - first.arrival >= 5, "Retry-After was ignored"
        assert [request.job["attempt"] for request in receiver.requests] == [1, 1, 1]


async def failures_end_in_the_dead_list(cluster: AppCluster, client: quorate.Client) -> None:
    with Receiver(cluster, 2) as receiver:
        receiver.answer = lambda request: (500 if request.job["value"] == "bad" else 200, {})
        queue = await receiver.attach("failing", "--attempts 2 --ordered")
        for value in ("bad", "good"):
            await client.publish("failing/a", value)
        await receiver.await_requests(3)
        await queue.expect(dead=1, done=1)
        attempts = [(request.job["value"], request.job["attempt"]) for request in receiver.requests]
        assert list(dict.fromkeys(attempts)) == [("bad", 1), ("bad", 2), ("good", 1)], attempts
        (dead,) = await queue.dead()
        assert dead["value"] == "bad" and "500" in dead["error"], dead
        receiver.answer = lambda _: (200, {})
        await queue.command("retry", "--all")
        await queue.expect_all_done(2)
        ids = [request.headers["webhook-id"] for request in receiver.requests if request.job["value"] == "bad"]
        assert set(ids) == {dead["id"]}, ids


async def bad_jobs_do_not_stop_the_others(cluster: AppCluster, client: quorate.Client) -> None:
    with Receiver(cluster, 7) as receiver:
        receiver.answer = lambda request: (502 if request.job["value"] == "bad" else 200, {})
        queue = await receiver.attach("mixed", "--attempts 1")
        await asyncio.gather(*(client.publish("mixed/a", "bad") for _ in range(100)))
        await receiver.await_requests(100)
        await client.publish("mixed/a", "good")
        await queue.expect(done=1, dead=100)


async def an_outage_uses_no_attempt(cluster: AppCluster, client: quorate.Client) -> None:
    with Receiver(cluster, 8) as receiver:
        receiver.answer = lambda _: (504, {})
        queue = await receiver.attach("outage", "--attempts 1 --ordered")
        await queue.command("pause")
        for number in range(30):
            await client.publish(f"outage/{number % 3}", number)
        await queue.command("resume")
        await receiver.await_requests(9)
        receiver.answer = lambda _: (200, {})
        await queue.expect_all_done(30)


async def no_redirect_is_followed(cluster: AppCluster, client: quorate.Client) -> None:
    statuses = ["301", "302", "303", "307", "308"]
    with Receiver(cluster, 3) as receiver, Receiver(cluster, 4) as elsewhere:
        receiver.answer = lambda request: (int(request.job["value"]), {"Location": elsewhere.url})
        queue = await receiver.attach("moved", "--attempts 1")
        for status in statuses:
            await client.publish("moved/a", status)
        await until("each job was sent again", lambda: len(receiver.requests) >= 2 * len(statuses))
        await queue.expect(done=0)
        assert all(job["value"] in job["error"] for job in (it.job for it in receiver.requests) if "error" in job)
        assert not elsewhere.connections


async def secrets_rotate(cluster: AppCluster, client: quorate.Client) -> None:
    with Receiver(cluster, 5) as receiver:
        old, new = new_secret(), receiver.secret
        await receiver.attach("rotated", secrets=[old, new])
        for count in itertools.count(1):
            await client.publish("rotated/a", "value")
            await receiver.await_requests(count)
            if not receiver.requests[-1].is_signed_with(old):
                break
            assert count < 600, "the node still signs with the removed secret"
            receiver.write_files("rotated", secrets=[new])
        first = receiver.requests[0]
        assert first.is_signed_with(old) and first.is_signed_with(new) and not first.is_signed_with(new_secret())
    assert not any(secret.removeprefix("whsec_") in cluster.log() for secret in (old, new))


async def https_needs_the_right_ca(cluster: AppCluster, client: quorate.Client) -> None:
    for arguments in (
        "-keyout company.key -out company.pem -subj /CN=company",
        "-keyout hook.key -out hook.pem -subj /CN=hook -CA company.pem -CAkey company.key"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    ):
        cluster.run(
            *f"req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 {arguments}".split(), program="openssl"
        )
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cluster.directory / "hook.pem", cluster.directory / "hook.key")
    with Receiver(cluster, 6, tls) as receiver:
        queue = await receiver.attach("private", "--attempts 1", ca=str(cluster.directory / "ca.pem"))
        await client.publish("private/a", "value")
        await until("the node has refused the certificate", lambda: receiver.failed_handshakes)
        assert not receiver.requests
        receiver.write_files("private", ca="../../company.pem")
        await receiver.await_requests(1)
        await queue.expect_all_done(1)


async def answers_decide(cluster: AppCluster, is_full: bool) -> None:
    """The cases mostly wait for the node's timers, so they run at the same time."""
    async with connect(cluster) as client, asyncio.TaskGroup() as tasks:
        for case in (
            gone_pauses,
            busy_uses_no_attempt,
            failures_end_in_the_dead_list,
            bad_jobs_do_not_stop_the_others,
            an_outage_uses_no_attempt,
            no_redirect_is_followed,
            secrets_rotate,
            https_needs_the_right_ca,
        ):
            tasks.create_task(case(cluster, client))


CHECKS: Checks = {"answers": (answers_decide, {})}
