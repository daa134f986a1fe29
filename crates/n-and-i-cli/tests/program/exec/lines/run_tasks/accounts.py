"""A user of `run_tasks`. `../run_tasks.rs` describes its keys and files."""

import asyncio
import json
import os
import time
from pathlib import Path

from run_tasks import run_tasks, to_thread


async def load() -> list[int | str]:
    return list(json.loads(Path("keys").read_bytes()))


def wait_for_gate() -> None:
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
        await asyncio.Event().wait()
    finally:
        print(f"stop {key} {token}", flush=True)


async def main() -> None:
    try:
        await run_tasks(load, work, reload_every=0.1, watchdog=json.loads(os.environ["WATCHDOG"]))
    except ExceptionGroup:
        print("lives on", flush=True)
        await asyncio.sleep(600)


asyncio.run(main())
