"""Polls the devices 0 to 99, with one asyncio task for each owned device. Needs Python 3.11.

n-and-i exec --name poller --interval 5s --partitions 16 --socket -- python3 device_poller.py
"""

import asyncio

from run_tasks import run_tasks


async def poll(device: int, token: int) -> None:
    while True:
        print(f"poll device {device}", flush=True)  # Your work goes here.
        await asyncio.sleep(1)


asyncio.run(run_tasks(lambda: range(100), poll))
