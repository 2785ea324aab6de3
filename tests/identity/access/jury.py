"""Holds each observation against the model, and against every model with a planted fault."""

from collections.abc import Callable, Iterable

from access.model import Fault, Model


class Jury:
    def __init__(self, topics: Iterable[str]) -> None:
        self.model = Model(topics)
        # The faulty models that no observation has contradicted yet.
        self.suspects = {fault: Model(topics, fault) for fault in Fault}
        self.observations = 0

    def tell(self, change: Callable[[Model], object], but: Fault | None = None) -> None:
        self.model.change(change)
        for fault, model in self.suspects.items():
            if fault != but:
                model.change(change)

    def check(self, what: str, found: object, expected: Callable[[Model], object]) -> None:
        self.observations += 1
        right = expected(self.model)
        assert found == right, f"{what}\n  the cluster: {found}\n  the model:   {right}"
        self.suspects = {fault: model for fault, model in self.suspects.items() if expected(model) == found}
