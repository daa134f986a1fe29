"""What the proof assumes of clocks and messages. Whatever is not constrained here, the solver may choose freely."""

from dataclasses import dataclass
from itertools import permutations

from rules import Answer, Condition, Number
from solver import all_of, choose, constant, implies, unknown


@dataclass(frozen=True)
class RoundTrip(Answer):
    """An answer, with the true times at which the server executed the request and the answer arrived."""

    executed: Number
    arrived: Number


class World:
    """A server whose clock drifts and steps, and a network that delays each message by any amount."""

    def __init__(self, drift: Number) -> None:
        self.drift = drift
        self.facts: list[Condition] = []
        self.moments: list[Number] = []
        # For each reading of the server's clock: its true time, and the sum of all steps until then.
        self.offsets: list[tuple[Number, Number]] = []
        self.server = Clock(self)

    def moment(self, name: str) -> Number:
        """Returns an unknown true time."""
        self.moments.append(unknown(name))
        return self.moments[-1]

    def server_time(self, time: Number) -> Number:
        offset = unknown(f"sum of steps at {time}")
        self.facts += [implies(time == other_time, offset == other) for other_time, other in self.offsets]
        self.offsets.append((time, offset))
        return self.server.read(time) + offset

    def never_goes_back_and_forward(self, within: Number) -> Condition:
        return all_of(
            [
                implies(is_ordered(start, middle, end) & (low < first) & (low < last), end - start > within)
                for (start, first), (middle, low), (end, last) in permutations(self.offsets, 3)
            ]
        )

    def never_goes_back_by_over(self, most: Number) -> Condition:
        readings = permutations(self.offsets, 2)
        return all_of([implies(start <= end, first - last <= most) for (start, first), (end, last) in readings])

    def does_not_go_forward(self, start: Number, end: Number) -> Condition:
        """The steps between two readings add up to zero or less."""
        first, last = (next(offset for time, offset in self.offsets if time.eq(moment)) for moment in (start, end))
        return implies(start <= end, first >= last)

    def round_trip(self, name: str, clock: "Clock") -> RoundTrip:
        """Returns a round trip of the worker with this `clock`. A freeze of that worker is one more delay."""
        sent, executed, arrived = (self.moment(f"{name}: {event}") for event in ("sent", "executed", "arrived"))
        self.facts.append(is_ordered(sent, executed, arrived))
        return RoundTrip(clock.read(sent), clock.read(arrived), self.server_time(executed), executed, arrived)

    def products(self) -> list[Number]:
        return [self.drift * moment for moment in self.moments]

    def hints(self) -> list[Condition]:
        """Bounds the drift between any two moments: at the widest gap, over a drain, and from its basis on."""
        return [
            product_grows(self.drift, start, end, most_drift, longest)
            for start, end in permutations(self.moments, 2)
            for most_drift, longest in [(constant("0.05"), end - start), (self.drift, 1.5), (self.drift, 3)]
        ]


class Clock:
    """A clock whose speed varies freely from 1 to `1 + drift`. True time follows whichever clock is the slowest."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.leads: list[tuple[Number, Number]] = []

    def read(self, time: Number) -> Number:
        """Returns what the clock shows at the true `time`."""
        lead, drift = unknown(), self.world.drift
        for other_time, other_lead in self.leads:
            gain, most = lead - other_lead, drift * time - drift * other_time
            self.world.facts.append(choose(time >= other_time, is_ordered(0, gain, most), is_ordered(most, gain, 0)))
        self.leads.append((time, lead))
        return time + lead


def product_grows(drift: Number, start: Number, end: Number, most_drift: Number, longest: Number) -> Condition:
    """A product grows with its factors. This is true of all numbers, so a hint assumes nothing."""
    are_bounded = is_ordered(0, drift, most_drift) & is_ordered(0, end - start, longest)
    return implies(are_bounded, is_ordered(0, drift * end - drift * start, most_drift * longest))


def is_ordered(first: Number, second: Number, third: Number) -> Condition:
    return (first <= second) & (second <= third)


def is_in_interval(at: Number, interval: Number) -> Condition:
    return (interval <= at) & (at < interval + 1)
