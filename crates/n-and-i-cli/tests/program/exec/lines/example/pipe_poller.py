"""Polls the devices 0 to 99, with one asyncio task for each owned partition. Needs Python 3.11.

n-and-i exec --name poller --interval 5s --partitions 16 --json-lines -- python3 pipe_poller.py
"""

import asyncio
import json
import os
import sys

PARTITIONS = int(os.environ["N_AND_I_PARTITION_COUNT"])


async def serve(partition: int, token: int, lost: asyncio.Future[int]) -> None:
    """Works on a partition until it is lost, and then acknowledges the release."""
    print(f"start partition {partition} token {token}", flush=True)
    while not lost.done():
        for device in range(partition, 100, PARTITIONS):
            print(f"poll device {device}", flush=True)
        await asyncio.wait([lost], timeout=1)
    print(f"stop partition {partition} token {token}", flush=True)
    print(json.dumps({"type": "released", "partition": partition, "id": lost.result()}), flush=True)


async def main() -> None:
    loop, lines = asyncio.get_running_loop(), asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    owned: dict[int, asyncio.Future[int]] = {}
    # If a task fails, the program exits, and `exec` restarts it.
    async with asyncio.TaskGroup() as tasks:
        async for line in lines:
            match json.loads(line):
                case {"type": "gained", "partition": partition, "token": token}:
                    owned[partition] = loop.create_future()
                    tasks.create_task(serve(partition, token, owned[partition]))
                case {"type": "lost", "partition": partition, "id": release_id}:
                    owned.pop(partition).set_result(release_id)


if __name__ == "__main__":
    asyncio.run(main())
