"""Builds and runs the tests for `tests/run`. The arguments go to `cargo test`.

Tests on real servers mostly wait, so many can run at once. But their workers use CPU time for as long as they run, and
an overloaded machine makes them miss deadlines. So all suites share one limit, and each test has its own process.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import zlib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

# These patterns search a job's name: PACKAGE-DIRECTORY/TARGET, and then the test.
# Skipped without SEARCHES=1.
SLOW = re.compile(r"redis/(many_workers|busy_threads)|reports_load|devices::|documentation::all_commands_work")
# No real-time deadlines: these use the CPU time that the others leave.
COMPUTING = re.compile(r"^(n-and-i-core|n-and-i-sim|model|performance)/|n-and-i-tokio/stack")
# Real-time tests that need a whole core or more: one at a time, after the others.
HEAVY = re.compile(r"redis/(many_workers|busy_threads)")
# Tests that wait for half a minute or more start first.
LONG = re.compile(
    r"harm::|reports_load|exec::group::|killed_or_stopped|devices::|uptime_monitor::|storage_is_away|redis/deployments"
)

CORES = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1
TESTS_PER_CORE = 7
TEST_TIMEOUT_SECONDS = 600
NICE = ["nice", "-n", "19"]


@dataclass(frozen=True)
class Job:
    """A command that runs a suite, or one test of it."""

    suite: str
    command: list[str]
    directory: Path
    test: str = ""

    def __str__(self) -> str:
        return f"{self.suite} {self.test}".strip()


@dataclass(frozen=True)
class Result:
    job: Job
    has_passed: bool
    counts: Counter[str]
    output: str


def build(cargo_test: list[str]) -> list[Job]:
    """Returns a job for each suite."""
    command = [*cargo_test, "--no-run", "--message-format=json-render-diagnostics"]
    built = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if built.returncode:
        sys.exit("the tests do not build")
    suites = []
    for message in map(json.loads, built.stdout.splitlines()):
        if message.get("executable") and message["profile"]["test"]:
            package = Path(message["manifest_path"]).parent
            suites.append(Job(f"{package.name}/{message['target']['name']}", [message["executable"]], package))
    if not suites:
        sys.exit("cargo built no tests")
    return suites


def split(suite: Job) -> list[Job]:
    """Returns a job for each test of the suite."""
    listing = subprocess.check_output([*suite.command, "--list", "--format=terse"], cwd=suite.directory, text=True)
    tests = [line.removesuffix(": test") for line in listing.splitlines()]
    return [Job(suite.suite, [*suite.command, "--exact", test], suite.directory, test) for test in tests]


def run(job: Job, is_background: bool = False) -> Result:
    command = NICE + job.command if is_background else job.command
    timeout = None if is_background else TEST_TIMEOUT_SECONDS
    # A pipe would stay open if the test left a process behind.
    with tempfile.TemporaryFile("a+", errors="replace") as log:
        try:
            code = subprocess.call(
                command, cwd=job.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=timeout
            )
        except subprocess.TimeoutExpired:
            code = 1
            log.write(f"\nKilled after {timeout} s. Its servers may still be running.")
        log.seek(0)
        output = log.read()
    counts: Counter[str] = Counter()
    for passed, ignored in re.findall(r"^test result: .* (\d+) passed;.* (\d+) ignored", output, re.MULTILINE):
        counts.update(passed=int(passed), ignored=int(ignored))
    # A name that selects no test also exits with 0.
    has_passed = code == 0 and (not job.test or counts.total() > 0)
    print("." if has_passed else f"\ntest {job} ... FAILED\n", end="", flush=True)
    return Result(job, has_passed, counts, output)


def run_all(computing: list[Job], real_time: list[Job]) -> list[Result]:
    heavy = [job for job in real_time if HEAVY.search(str(job))]
    light = [job for job in real_time if job not in heavy]
    # The checksum mixes the suites, so that the CPU-intensive tests of one module do not run together.
    light.sort(key=lambda job: (not LONG.search(str(job)), zlib.crc32(str(job).encode())))
    background = ThreadPoolExecutor(2)
    foreground = ThreadPoolExecutor(int(os.environ.get("TEST_JOBS") or min(TESTS_PER_CORE * CORES, 32)))
    try:
        computed = background.map(lambda job: run(job, is_background=True), computing)
        return [*foreground.map(run, light), *map(run, heavy), *computed]
    finally:
        for pool in (foreground, background):
            pool.shutdown(wait=False, cancel_futures=True)


def report(results: list[Result]) -> None:
    print()
    for suite in sorted({result.job.suite for result in results}):
        counts = sum((result.counts for result in results if result.job.suite == suite), Counter[str]())
        if counts:
            print(f"{suite}: " + ", ".join(f"{count} {outcome}" for outcome, count in counts.items()))
    failures = [result for result in results if not result.has_passed]
    for failure in failures:
        print(f"\n==> {failure.job}\n{failure.output}")
    # Repeat each cause at the end, because CI services truncate long logs.
    for failure in failures:
        panic = re.search(r"panicked at .*\n.{0,500}", failure.output)
        print(f"\nFAILED: {failure.job}\n{panic[0] if panic else failure.output[-500:]}")


def main() -> int:
    cargo_test = ["cargo", "test", *sys.argv[1:]]
    computing = [Job("doctests", [*cargo_test, "--doc", "--no-fail-fast"], Path.cwd())]
    real_time = []
    for suite in build(cargo_test):
        if COMPUTING.search(str(suite)):
            computing.append(suite)
        else:
            real_time += split(suite)
    if not os.environ.get("SEARCHES"):
        for job in [job for job in real_time if SLOW.search(str(job))]:
            print(f"skipped without SEARCHES=1: {job}")
            real_time.remove(job)
    results = run_all(computing, real_time)
    report(results)
    return 0 if all(result.has_passed for result in results) else 1


if __name__ == "__main__":
    sys.exit(main())
