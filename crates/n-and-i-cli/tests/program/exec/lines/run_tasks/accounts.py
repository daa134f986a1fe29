"""A user of `run_tasks`. `../run_tasks.rs` describes its keys and files."""

import asyncio
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from run_tasks import run_tasks, to_thread


async def load() -> list[int | str]:
    return list(json.loads(Path("keys").read_bytes()))


def wait_for_gate() -> None:
    print("waits for the gate\n", end="", flush=True)
    while not Path("gate").exists():
        time.sleep(0.02)


async def work(key: int | str, token: int) -> None:
    print(f"start {key} {token}", flush=True)
    try:
        if key == "fails":
            raise ValueError("a bad account")
        if key == "hangs":
            wait_for_gate()
        if key == "slow":
            await to_thread(wait_for_gate)
        if key == "queued":
            await to_thread(print, "queued call runs", flush=True)
        if key == "deaf":
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        await asyncio.Event().wait()
    finally:
        print(f"stop {key} {token}", flush=True)


async def main() -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    try:
        await run_tasks(load, work, reload_every=0.1, watchdog=json.loads(os.environ["WATCHDOG"]))
    except ExceptionGroup:
        print("lives on", flush=True)
        await asyncio.sleep(600)


asyncio.run(main())
