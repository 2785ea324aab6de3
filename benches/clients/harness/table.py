"""Prints the medians of the rounds as a Markdown table."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from statistics import median

from harness.measuring import Result

TITLES = {"python": "Python, asyncio", "blocking": "Python, blocking", "js": "JavaScript", "java": "Java"}
TITLES |= {"http": "HTTP", "cli": "command"}
FIGURES: dict[str, Callable[[Result], float | None]] = {
    "per second": lambda result: rate(result),
    "client CPU, µs": lambda result: 1e6 * result.client / result.ops,
    "server CPU, µs": lambda result: 1e6 * result.servers / result.ops,
    "p50, ms": lambda result: result.p50,
    "p99, ms": lambda result: result.p99,
}
Rounds = list[Result | None]


@dataclass
class Cell:
    """The results of one row and interface. A measurement that has failed or does not exist is None."""

    ours: Rounds = field(default_factory=list)
    theirs: Rounds = field(default_factory=list)
    failures: list[str] = field(default_factory=list)


class Table:
    def __init__(self, interfaces: Sequence[str], rival: str, is_detailed: bool) -> None:
        self.interfaces, self.rival, self.is_detailed = interfaces, rival, is_detailed

    def print_head(self) -> None:
        if self.is_detailed:
            legend = f"Each pair is Quorate / {self.rival}. CPU time is for one operation."
            titles = ["row", "interface", "ratio", "range", *FIGURES, "notes"]
        else:
            legend = f"A cell has the operations a second, and their ratio to {self.rival}."
            titles = ["row", *(TITLES[interface] for interface in self.interfaces), "notes"]
        if self.rival:
            print(legend, end="\n\n")
        print_line(titles)
        print("|---" * len(titles) + "|", flush=True)

    def print_row(self, name: str, cells: dict[str, Cell]) -> None:
        notes = {interface: self.notes(interface, cells) for interface in cells}
        if not self.is_detailed:
            texts = [summary(cells.get(interface, Cell())) for interface in self.interfaces]
            return print_line(
                [name, *texts, "; ".join(f"{TITLES[key]}: {note}" for key, note in notes.items() if note)]
            )
        for interface, cell in cells.items():
            found = ratios(cell.ours, cell.theirs)
            spread = [f"{median(found):.2f}", f"{min(found):.2f} to {max(found):.2f}"] if found else ["–", "–"]
            pairs = [f"{middle(cell.ours, figure)} / {middle(cell.theirs, figure)}" for figure in FIGURES.values()]
            print_line([name, TITLES[interface], *spread, *pairs, notes[interface]])

    def notes(self, interface: str, cells: dict[str, Cell]) -> str:
        """Has the failures, and the last note of each side."""
        cell = cells[interface]
        notes = list(dict.fromkeys(cell.failures))
        if interface == "blocking" and (found := ratios(cell.ours, cells.get("python", Cell()).ours)):
            notes.append(f"{median(found):.2f} of asyncio")
        for prefix, rounds in (("", cell.ours), (f"{self.rival}: ", cell.theirs)):
            notes += [prefix + result.note for result in rounds if result and result.note][-1:]
        return ", ".join(notes)


def summary(cell: Cell) -> str:
    found = ratios(cell.ours, cell.theirs)
    return (middle(cell.ours, rate) if cell.ours else "") + (f" ({median(found):.2f})" if found else "")


def rate(result: Result) -> float:
    return result.ops / result.seconds


def ratios(ours: Rounds, theirs: Rounds) -> list[float]:
    """Compares within each round, because the speed of a machine drifts."""
    return [rate(one) / rate(other) for one, other in zip(ours, theirs) if one and other]


def middle(rounds: Rounds, figure: Callable[[Result], float | None]) -> str:
    numbers = [number for result in rounds if result and (number := figure(result)) is not None]
    if not numbers:
        return "–"
    number = median(numbers)
    return f"{number:,.0f}" if number >= 100 else f"{number:.1f}" if number >= 1 else f"{number:.2f}"


def print_line(cells: Iterable[str]) -> None:
    print("|", " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells), "|", flush=True)
