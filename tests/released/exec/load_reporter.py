"""Speaks every message of `n-and-i exec --json-lines`. Reports a load for each owned partition twice a second."""

import asyncio
import json
import os
import sys

PARTITIONS = int(os.environ["N_AND_I_PARTITION_COUNT"])


async def report(owned: set[int]) -> None:
    while True:
        for partition in owned:
            print(json.dumps({"type": "load", "partition": partition, "amount": 1500}), flush=True)
        await asyncio.sleep(0.5)


async def main() -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    owned: set[int] = set()
    reporting = asyncio.create_task(report(owned))
    async for line in lines:
        match json.loads(line):
            case {"type": "gained", "partition": partition, "token": token}:
                assert partition < PARTITIONS
                owned.add(partition)
                print(f"start partition {partition} token {token}", flush=True)
            case {"type": "lost", "partition": partition, "token": token, "id": release_id, "drain_seconds": seconds}:
                assert seconds >= 0
                owned.remove(partition)
                print(f"stop partition {partition} token {token}", flush=True)
                print(json.dumps({"type": "released", "partition": partition, "id": release_id}), flush=True)
    reporting.cancel()
    print("input closed", flush=True)


if __name__ == "__main__":
    asyncio.run(main())
