"""What one measurement does. A driver receives these fields as a line of JSON."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

Store = Literal["topics", "queue", "series", "log"]


@dataclass(frozen=True)
class Row:
    name: str
    interfaces: Sequence[str]
    # The function of the driver.
    kind: str
    # The function of NATS's driver, if it has another name. It is empty if NATS has no counterpart.
    nats_kind: str | None = None
    # The first release whose libraries have the feature.
    since: Sequence[int] = (0, 1, 2)

    # The topics are BRANCH/0, BRANCH/1 and so on. In NATS, they are the keys of a bucket or the subjects of a stream.
    branch: str = ""
    store: Store = "topics"
    topics: int = 1
    # The values that are written before the first measurement.
    preloaded: int = 0
    # The topics have CONFLATION=off, and the bucket has a history of 64.
    lossless: bool = False
    views: int = 0

    # The bytes of a value.
    size: int = 128
    binary: bool = False
    # Value N has `letters` characters of the file `noise`, or `size` bytes, from the offset N * stride % span.
    noise: str = ""
    letters: int = 0
    stride: int = 0
    span: int = 0

    # The nodes of the client and of the subscribers. 0 is the leader.
    node: int = 0
    reader: int = 0
    round_trip_ms: int = 0
    # Each measurement gets an empty cluster.
    fresh: bool = False

    # The durations of the warm-up and of the timed part. None leaves them to the interface and to the options.
    warm: float | None = None
    seconds: float | None = None
    # The calls in flight, and the operations for which one call counts.
    window: int = 1
    each: int = 1
    # The events, subscriptions or jobs after which the measurement ends.
    count: int = 0
    steps: int = 0
    # The client logs in with the tokens of so many users, instead of with a password.
    users: int = 0
    # NATS's client has a plain subscription instead of a watcher.
    plain: bool = False
    # The writes a second of a paced writer, its subscribers, and further subscribers that drop what they read.
    # Without subscribers, the row times the acknowledgements.
    rate: int = 0
    subscribers: int = 0
    sinks: int = 0
    # The seconds that the receiver of a webhook takes, and its port.
    delay: float = 0
    port: int = 0

    # The cluster fills these in. The leader's address is the first.
    urls: Sequence[str] = ()
    password: str = ""
    tokens: Sequence[str] = ()
