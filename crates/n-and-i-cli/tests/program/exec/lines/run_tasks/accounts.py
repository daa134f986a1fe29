"""A user of `run_tasks`. `../run_tasks.rs` describes its keys and files."""

import asyncio
import itertools
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from run_tasks import run_tasks, to_thread

DELAYS = itertools.cycle([0, 0.3])


async def load() -> list[int | str]:
    keys = list(json.loads(Path("keys").read_bytes()))
    if "traced" in keys:
        print("load begins", flush=True)
    if "late" in keys:
        await to_thread(wait_for_gate)
    return keys


def block() -> None:
    time.sleep(0.02)


def wait_for_gate() -> None:
    print("waits for the gate\n", end="", flush=True)
    while not Path("gate").exists():
        block()


async def fail_after(seconds: float) -> None:
    await asyncio.sleep(seconds)
    raise ValueError("a bad account")


async def fail_in_group() -> None:
    task = asyncio.current_task()
    assert task is not None
    print(f"cancellations {task.cancelling()}", flush=True)
    for _ in range(3):
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(fail_after(0))
    await fail_after(0)


async def work(key: int | str, token: int) -> None:
    print(f"start {key} {token}", flush=True)
    try:
        if str(key).startswith("fails") or Path("broken").exists():
            raise ValueError("a bad account")
        if key == "alternates":
            await fail_after(next(DELAYS))
        while key == "watches":
            await asyncio.sleep(0.02)
            if Path("broken").exists():
                await fail_after(0)
        if key == "group":
            await fail_in_group()
        if str(key).startswith("returns"):
            return
        if str(key).startswith("blocks"):
            block()
        while str(key).startswith("spins"):
            print("a turn passes", flush=True)
            block()
            await asyncio.sleep(0)
        if key == "hangs":
            wait_for_gate()
        if key == "slow":
            await to_thread(wait_for_gate)
        if key == "queued":
            await to_thread(print, "queued call runs", flush=True)
        if key == "iterates":
            rows = iter(["the only row"])
            while True:
                print(await to_thread(next, rows), flush=True)
        if key == "deaf":
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        await asyncio.Event().wait()
    finally:
        print(f"stop {key} {token}", flush=True)


async def main() -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(int(os.environ.get("THREADS", "1"))))
    options = json.loads(os.environ["OPTIONS"])
    try:
        await run_tasks(load, work, **options)
    except ExceptionGroup:
        print("lives on", flush=True)
        await asyncio.sleep(600)


asyncio.run(main())
