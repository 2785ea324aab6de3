"""`security apply` reports a misspelt role, but not the role of a queue's workers, which needs no permissions."""

from crowds.nodes import AppCluster

from queues.operating import Checks, Queue


async def only_the_misspelt_role_is_reported(cluster: AppCluster, is_full: bool) -> None:
    await Queue(cluster, "billing").command("put", "--select=?orders//", "--workers=BILLING")
    rules = 'add principal "biller" "a password" ["BILLING", "BILING"]'
    done = cluster.attempt("security", "apply", "-", stdin=rules)
    assert done.returncode == 0, done.stderr
    reported = [line for line in done.stderr.splitlines() if "has no permissions" in line]
    assert len(reported) == 1 and '"BILING"' in reported[0], done.stderr


CHECKS: Checks = {"workers_role": (only_the_misspelt_role_is_reported, {})}
