"""Proves that a new owner starts only after the old owner's drain deadline, and checks that the proof can fail."""

import sys

from conflict import Conflict, Source
from solver import constant, find_example, is_impossible, unknown
from world import is_ordered, product_grows


def main() -> None:
    if find_example([~product_grows(*(unknown() for _ in range(5)))]) is not None:
        sys.exit("The hints are not true of all numbers.")
    for source in Source:
        show_overlap_at_default_gap(source)
        prove_for_all_gaps(source)
    for premise in sorted({name for source in Source for name in at_default_gap(source).premises}):
        check_is_needed(premise)
    conflict = at_default_gap(Source.REGISTRATION)
    if find_example([*conflict.facts, conflict.has_stale_token(step_back=1.01)]) is None:
        sys.exit("Tokens rise even after a step back of over an interval, so the premises are too strong.")


def at_default_gap(source: Source, without: str = "") -> Conflict:
    gap = constant("0.15")
    return Conflict(source, gap, gap, gap / 10, without)


def show_overlap_at_default_gap(source: Source) -> None:
    """If there is an overlap, exits with its events in the order of their true times."""
    conflict = at_default_gap(source)
    example = find_example([*conflict.facts, conflict.overlap > 0])
    if example is not None:
        for value, name in sorted((value, name) for name, value in example.items()):
            print(f"{float(value):10.5f}  {name}")
        sys.exit(f"A lease from {source.value} can overlap with a later one: see above.")
    # Premises that contradict each other would prove anything. A stale replica's lease is meant to be impossible.
    if source is not Source.STALE_REPLICA and find_example([*conflict.facts, conflict.overlap > -0.02]) is None:
        sys.exit(f"No lease can closely follow one from {source.value}, so the premises are too strong.")


def prove_for_all_gaps(source: Source) -> None:
    old_gap, new_gap, drift = unknown(), unknown(), unknown()
    limits = [(gap > 0) & (gap < 0.5) & is_ordered(0, drift, gap / 10) for gap in (old_gap, new_gap)]
    conflict = Conflict(source, old_gap, new_gap, drift)
    if not is_impossible([*limits, *conflict.facts, conflict.overlap > 0], conflict.products(), conflict.hints()):
        sys.exit(f"No proof for a lease from {source.value}. Some gap allows an overlap, or a hint is missing.")
    stale_token = conflict.has_stale_token(step_back=1)
    if not is_impossible([*limits, *conflict.facts, stale_token], conflict.products(), conflict.hints()):
        sys.exit(f"No proof that the token rises after a lease from {source.value}.")
    print(f"proved for all gaps: no later lease overlaps one from {source.value}, and each has a greater token")


def check_is_needed(premise: str) -> None:
    for source in Source:
        conflict = at_default_gap(source, without=premise)
        if find_example([*conflict.facts, conflict.overlap > 0]) is not None:
            print(f"two owners without '{premise}', after {source.value}")
            return
    sys.exit(f"The proof holds without '{premise}'. Either the rule is needless, or another premise is too strong.")


if __name__ == "__main__":
    main()
