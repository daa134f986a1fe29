"""Describes two leases that could share a task: everything that is known of them, and by how much they overlap.

The old lease has stage 0. The new one rests on later counters, and shares none with the old one. In conditions on
unknowns, `&` means "and", and `|` means "or".
"""

from enum import Enum

import rules
from rules import Condition, Number
from solver import implies, unknown, whole_number
from world import Clock, World, is_in_interval, is_ordered

INTERVALS_FROM_BACK_TO_FORWARD = 3


class Source(Enum):
    """Where the old owner's lease comes from."""

    REGISTRATION = "a registration"
    TAKEOVER = "a takeover"
    STALE_REPLICA = "a stale replica"


class Conflict(World):
    def __init__(self, source: Source, old_gap: Number, new_gap: Number, drift: Number, without: str = "") -> None:
        super().__init__(drift)
        self.source, self.old_gap, self.gap, self.without = source, old_gap, new_gap, without
        self.premises: set[str] = set()

        # At `counted`, the primary's counters were those of the old lease.
        self.counted = self.moment("old counters are current")
        self.ends = self.moment("old jobs end")
        self.indexed = self.moment("index of the first pair")
        self.is_successor = unknown("positive if the old owner's basis is a takeover") > 0

        self.describe_new_lease()
        self.describe_old_lease()
        self.facts.append(self.continues_old_counters() | self.has_fresh_counters())
        self.restrict_steps()
        self.overlap = self.ends - self.grant.arrived

    def describe_new_lease(self) -> None:
        """The answer `paired` gives the new owner its first pair with the task, and `agreed` its second, at `stage`.

        `paired` can also be the takeover of a place with that first pair. `before` is the answer before `paired`.
        """
        clock, gap = Clock(self), self.gap
        self.stage = stage = whole_number()
        self.before = before = self.round_trip("before the first pair", clock)
        self.paired = paired = self.round_trip("first pair", clock)
        self.agreed = agreed = self.round_trip("second pair", clock)
        self.facts += [before.executed <= paired.executed, paired.received <= agreed.sent]
        self.facts += [is_ordered(stage - 1, paired.at, stage + 1), is_in_interval(agreed.at, stage)]
        self.require("rule 4: turn", rules.waits_for_turn(gap, paired, agreed, stage))
        self.require("rule 5: index expires", rules.has_valid_index(paired, agreed))
        self.require("rule 6: timeout", rules.is_in_time(paired))

        # The lease begins with `agreed`, or at a later stage.
        self.grant = grant = self.round_trip("new owner's grant", clock)
        is_at_once = (grant.executed == agreed.executed) & (grant.arrived == agreed.arrived)
        is_later = (agreed.received <= grant.sent) & (grant.at >= stage + 1)
        is_later &= self.premise("rule 4: turn", rules.waits_for_turn(gap, agreed, grant, stage + 1))
        self.facts.append(is_at_once | is_later)
        self.require("rule 9: start of interval", rules.is_past_start(gap, grant, stage))

        # The index came with `basis`. That is `before`, unless an announcement or a refusal lies in between.
        basis = self.round_trip("basis of the first pair", clock)
        is_steady = (
            (basis.at >= stage - 2)
            & (basis.executed <= before.executed)
            & is_ordered(basis.received, before.received, paired.sent)
            & self.premise("rule 5: index expires", rules.has_valid_index(basis, paired))
            & self.premise("rule 6: timeout", rules.is_in_time(basis))
            & self.premise("rule 9: harmless leap", rules.rules_out_leap(gap, before, paired))
        )
        has_waited = self.premise("rule 9: wait", rules.has_waited(gap, before, grant))
        self.facts.append((is_steady & has_waited) | rules.has_waited(gap, paired, grant))

    def describe_old_lease(self) -> None:
        """The old owner may keep its jobs running until the drain deadline. It need not have noticed any step."""
        clock = Clock(self)
        self.old = old = self.round_trip("old owner's grant", clock)
        drain_until = clock.read(self.ends)
        self.facts += [old.executed == 0, old.received <= drain_until]
        self.require("drain deadline: stage limit", rules.drains_by_stage_limit(old, 0, drain_until))
        self.require("drain deadline: own clock", rules.drains_by_own_clock(self.old_gap, old, drain_until))
        if self.source is not Source.TAKEOVER:
            self.describe_old_basis(clock, drain_until)
        match self.source:
            case Source.REGISTRATION:
                self.facts += [self.counted == old.executed, is_in_interval(old.at, 0)]
            case Source.TAKEOVER:
                self.facts += [self.counted == old.executed, is_in_interval(old.at, 0) | is_in_interval(old.at, 1)]
            case Source.STALE_REPLICA:
                # After the new grant, a replica takes over that is still in interval 0. It notices the failover only
                # when it opens the next interval, so it can still complete the old owner's pair.
                self.facts += [is_in_interval(self.server_time(self.counted), 0), is_in_interval(old.at, 0)]
                self.facts.append(self.grant.executed <= old.executed)

    def describe_old_basis(self, clock: Clock, drain_until: Number) -> None:
        """The old owner has its index from `basis`: a registration in interval -1, or the takeover of its place."""
        self.old_basis = basis = self.round_trip("old owner's basis", clock)
        self.facts += [basis.received <= self.old.sent, basis.at >= -1]
        self.require("drain deadline: basis", rules.drains_by_stage_limit(basis, 0, drain_until))
        self.require("rule 9: recent basis", rules.has_recent_basis(basis, self.old))
        # A registration precedes all later counters. A place lasts until its stamp is forgotten.
        is_registration = (basis.executed <= self.counted) & (basis.executed <= self.before.executed)
        self.facts += [self.is_successor | is_registration, basis.executed <= self.paired.executed]
        self.facts.append(implies(self.stage < 2, basis.executed <= self.indexed))

    def restrict_steps(self) -> None:
        """Leaves out the sequences of steps that can give a task two owners."""
        has_no_dip = self.never_goes_back_and_forward(INTERVALS_FROM_BACK_TO_FORWARD)
        is_hand_off = self.is_successor | (self.source is Source.TAKEOVER)
        self.require("clock: not back and forward in a hand-off", has_no_dip | ~is_hand_off)
        if self.source is Source.REGISTRATION:
            has_no_leap_before = self.does_not_go_forward(self.old_basis.executed, self.before.executed)
            self.require("clock: not forward, back and forward", has_no_dip | has_no_leap_before)

    def continues_old_counters(self) -> Condition:
        """Stamps link all counters from the old lease's to the new one's. Stages 0 and 1 would then share a counter."""
        # A place can still be taken in interval 1, so a takeover may follow the new owner's first pair.
        later = self.agreed if self.source is Source.TAKEOVER else self.paired
        return (self.stage >= 2) & (self.counted <= later.executed)

    def has_fresh_counters(self) -> Condition:
        """Data loss or a step has broken the links, so the new stage can be any, even a lower one."""
        is_after_old = is_ordered(self.counted, self.indexed, self.before.executed)
        return is_after_old & is_in_interval(self.server_time(self.indexed), self.stage - 2)

    def has_stale_token(self, step_back: Number) -> Condition:
        """The old token is at most that of stage 0, and the new one at least that of `stage`."""
        return (self.stage <= 0) & self.never_goes_back_by_over(step_back)

    def premise(self, name: str, condition: Condition) -> Condition:
        """Returns the condition, unless a control does without it."""
        self.premises.add(name)
        return condition | (name == self.without)

    def require(self, name: str, condition: Condition) -> None:
        self.facts.append(self.premise(name, condition))
