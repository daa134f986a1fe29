"""Polls the devices 0 to 99, with one asyncio task for each owned partition. Needs Python 3.11.

n-and-i exec --name poller --interval 5s --partitions 16 --socket -- python3 socket_poller.py
"""

import asyncio
import json
import os

PARTITIONS = int(os.environ["N_AND_I_PARTITION_COUNT"])


async def serve(partition: int, token: int, lost: asyncio.Future[int], replies: asyncio.StreamWriter) -> None:
    """Works on a partition until it is lost, and then acknowledges the release."""
    print(f"start partition {partition} token {token}", flush=True)
    while not lost.done():
        for device in range(partition, 100, PARTITIONS):
            print(f"poll device {device}", flush=True)
        await asyncio.wait([lost], timeout=1)
    print(f"stop partition {partition} token {token}", flush=True)
    replies.write(json.dumps({"type": "released", "partition": partition, "id": lost.result()}).encode() + b"\n")
    await replies.drain()


async def main() -> None:
    lines, replies = await asyncio.open_unix_connection(os.environ["N_AND_I_SOCKET"])
    owned: dict[int, asyncio.Future[int]] = {}
    # If a task fails, the program exits, and `exec` restarts it.
    async with asyncio.TaskGroup() as tasks:
        async for line in lines:
            match json.loads(line):
                case {"type": "gained", "partition": partition, "token": token}:
                    owned[partition] = asyncio.get_running_loop().create_future()
                    tasks.create_task(serve(partition, token, owned[partition], replies))
                case {"type": "lost", "partition": partition, "id": release_id}:
                    owned.pop(partition).set_result(release_id)


if __name__ == "__main__":
    asyncio.run(main())
