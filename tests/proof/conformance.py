"""Checks that the real `Machine` keeps the rules on which the proof rests. Reads the traces of `src/main.rs`."""

import sys
from collections import Counter
from dataclasses import dataclass, field
from fractions import Fraction
from itertools import pairwise

import rules
from rules import Answer

MICROS_PER_INTERVAL = 1_000_000
# A check that the traces rarely reach shows little.
CHECKS = 12
LEAST_USES = 500

uses: Counter[str] = Counter()


class BrokenRule(Exception):
    pass


def require(rule: str, holds: bool) -> None:
    uses[rule] += 1
    if not holds:
        raise BrokenRule(rule)


@dataclass(frozen=True)
class Link:
    """A registration or a takeover. The group's size is fixed, so an index stands for a pair."""

    answer: Answer
    stage: int
    index: Fraction
    pair: Fraction | None
    # If the pair is new: the answer from which rule 9's wait counts.
    waits_from: Answer | None


@dataclass
class Worker:
    """Follows one machine. The public methods are the events of a trace, whose flags are true unless they are 0."""

    gap: Fraction
    answers: list[Answer] = field(default_factory=list)
    # The latest registrations that are linked by their stamps, perhaps after a takeover.
    chain: list[Link] = field(default_factory=list)
    predecessors_token: Fraction = Fraction(0)

    def samples(self, sent: Fraction, received: Fraction, at: Fraction) -> Answer:
        self.answers.append(Answer(sent, received, at))
        require("rule 6: timeout", rules.is_in_time(self.answers[-1]))
        return self.answers[-1]

    def registers(self, index: Fraction, has_previous_stamp: Fraction, *times: Fraction) -> None:
        answer = self.samples(*times)
        stage = int(answer.at)
        last = self.chain[-1] if self.chain and has_previous_stamp else None
        if last is None or stage != last.stage + 1 or not rules.has_valid_index(last.answer, answer):
            self.chain = [Link(answer, stage, index, pair=None, waits_from=None)]
            return
        before = self.answers[-2]
        steady_since = before if rules.rules_out_leap(self.gap, before, answer) else answer
        self.chain.append(Link(answer, stage, index, last.index, steady_since if last.index != last.pair else None))

    def takes_over(self, index: Fraction, stage: Fraction, is_whole: Fraction, *times: Fraction) -> None:
        answer = self.samples(*times)
        self.chain = [Link(answer, int(stage), index, pair=index, waits_from=None if is_whole else answer)]

    def owns(self, is_whole: Fraction) -> None:
        """The worker has a lease, or leaves a place with one."""
        *earlier, grant = self.chain
        require("rules 1, 5 and 8: two pairs", all(link.pair is not None for link in self.chain[-2:]))
        require("rule 2: both pairs count", not is_whole or grant.waits_from is None)
        if not earlier:
            return
        require("rule 9: recent basis", rules.has_recent_basis(earlier[-1].answer, grant.answer))
        require("rule 9: start of interval", rules.is_past_start(self.gap, grant.answer, grant.stage))
        for basis, link in pairwise(self.chain):
            if basis.pair is not None:
                require("rule 4: turn", rules.waits_for_turn(self.gap, basis.answer, link.answer, link.stage))
            if basis.waits_from:
                require("rule 9: wait", rules.has_waited(self.gap, basis.waits_from, grant.answer))

    def succeeds(self, token: Fraction) -> None:
        self.predecessors_token = token

    def fences(self, token: Fraction) -> None:
        """A token is the start of an interval since which the worker has had only the pairs of its lease."""
        pairs = {link.pair for link in self.chain if link.stage >= token - 1}
        is_current = pairs == {link.pair for link in self.chain[-2:]}
        require("token: stage of the grant", is_current and self.chain[0].stage <= token <= self.chain[-1].stage)
        if self.chain[0].pair is not None:
            require("token: above the predecessor's", token > self.predecessors_token)

    def works(self, until: Fraction) -> None:
        """The end of a lease, or its drain deadline."""
        *earlier, grant = self.chain
        if earlier:
            require("drain deadline: basis", rules.drains_by_stage_limit(earlier[-1].answer, grant.stage, until))
        require("drain deadline: stage limit", rules.drains_by_stage_limit(grant.answer, grant.stage, until))
        require("drain deadline: own clock", rules.drains_by_own_clock(self.gap, grant.answer, until))


def main() -> None:
    trace: list[str] = []
    for line in sys.stdin:
        event, *words = line.split()
        numbers = [Fraction(int(word), MICROS_PER_INTERVAL) for word in words]
        if event == "starts":
            worker, trace = Worker(numbers[0]), [line]
            continue
        trace.append(line)
        try:
            getattr(worker, event)(*numbers)
        except BrokenRule as rule:
            sys.exit(f"{''.join(trace)}The last event of this trace breaks '{rule}', on which the proof rests.")
    for name, count in sorted(uses.items()):
        print(f"kept {count:7} times: {name}")
    if len(uses) < CHECKS or min(uses.values()) < LEAST_USES:
        sys.exit(f"The traces must reach each of the {CHECKS} checks {LEAST_USES} times.")


if __name__ == "__main__":
    main()
