"""A user of `run_tasks` whose tasks call threads without its `to_thread`. `threads.rs` has the tests.

Each key names one of the functions in `TASKS`, and may end with a hyphen and any text.
"""

import asyncio
import contextvars
import fcntl
import functools
import importlib
import json
import multiprocessing
import os
import pickle
import socket
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from run_tasks import run_tasks

OWN_POOL = ThreadPoolExecutor(1)
REQUEST = contextvars.ContextVar("request", default="nothing")


def say(line: str) -> None:
    # One write keeps the lines of different threads apart.
    os.write(1, f"{line}\n".encode())


def block() -> str:
    say("thread blocks")
    while not Path("gate").exists():
        time.sleep(0.02)
    return "the result"


async def in_default_pool() -> None:
    await asyncio.to_thread(block)


async def in_own_pool() -> None:
    await asyncio.get_running_loop().run_in_executor(executor=OWN_POOL, func=block)


async def in_child() -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(block))


async def in_unawaited_child() -> None:
    """The cancellation takes several turns of the event loop to reach the call."""
    child = asyncio.create_task(asyncio.wait_for(asyncio.wait_for(asyncio.to_thread(block), 600), 600))
    try:
        await asyncio.Event().wait()
    finally:
        child.cancel()


async def times_out() -> None:
    """Only the first run calls a thread, and its timeout ends when the file `timeout` exists."""
    if not Path("timeout").exists():
        async with asyncio.timeout(None) as timeout, asyncio.TaskGroup() as group:
            group.create_task(asyncio.to_thread(block))
            while not Path("timeout").exists():
                await asyncio.sleep(0.02)
            timeout.reschedule(0)


async def queued() -> None:
    await asyncio.to_thread(say, "queued call runs")


@functools.cache
def shared_fetch() -> asyncio.Task[str]:
    return asyncio.create_task(asyncio.to_thread(block))


async def shares() -> None:
    say(f"got {await asyncio.shield(shared_fetch())}")


async def looks_up() -> None:
    def getaddrinfo(*_: object) -> list[object]:
        block()
        return []

    def getnameinfo(*_: object) -> None:
        block()

    vars(socket).update(getaddrinfo=getaddrinfo, getnameinfo=getnameinfo)
    loop = asyncio.get_running_loop()
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(socket.getaddrinfo, "localhost", 80))
        # uvloop resolves these two without Python's threads.
        group.create_task(loop.getaddrinfo("127.0.0.1", 80))
        group.create_task(loop.getnameinfo(("127.0.0.1", 80), socket.NI_NUMERICHOST))


async def looks_up_ipv4() -> None:
    def ipv4_only(*_: object) -> list[object]:
        block()
        return []

    def resolve(*_: object) -> None:
        block()

    vars(socket).update(getaddrinfo=ipv4_only, getnameinfo=functools.partial(resolve, "a setting"))
    loop = asyncio.get_running_loop()
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(socket.getaddrinfo, "localhost", 80))
        group.create_task(asyncio.to_thread(socket.getnameinfo, ("127.0.0.1", 80), socket.NI_NUMERICHOST))
        # uvloop resolves these two without Python's threads.
        group.create_task(loop.getaddrinfo("127.0.0.1", 80))
        group.create_task(loop.getnameinfo(("127.0.0.1", 80), socket.NI_NUMERICHOST))


class PicklingPool(ThreadPoolExecutor):
    """Like the `InterpreterPoolExecutor` of Python 3.14."""

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        return super().submit(pickle.loads(pickle.dumps(function)), *args, **kwargs)


SUBCLASS_POOL = PicklingPool(1)


async def in_subclass() -> None:
    await asyncio.get_running_loop().run_in_executor(SUBCLASS_POOL, block)


async def queued_in_subclass() -> None:
    await asyncio.get_running_loop().run_in_executor(SUBCLASS_POOL, say, "queued call runs")


async def last_in_subclass() -> None:
    await asyncio.get_running_loop().run_in_executor(SUBCLASS_POOL, say, "last call runs")


async def in_process() -> None:
    pool = ProcessPoolExecutor(1, initializer=exit_with_parent)
    await asyncio.get_running_loop().run_in_executor(pool, block)


def exit_with_parent() -> None:
    """The test kills only the program, whose pool would otherwise live on."""

    def watch() -> None:
        parent = multiprocessing.parent_process()
        assert parent is not None
        parent.join()
        os._exit(0)

    threading.Thread(target=watch, daemon=True).start()


def copy_context_into_threads(loop: asyncio.AbstractEventLoop) -> None:
    """Wraps `run_in_executor`, as programs do for their tracing."""
    run_in_executor = loop.run_in_executor

    def wrapper(executor: Executor | None, func: Callable[..., object], *args: object) -> asyncio.Future[object]:
        return run_in_executor(executor, functools.partial(contextvars.copy_context().run, func, *args))

    vars(loop).update(run_in_executor=wrapper)


async def reads_context() -> None:
    REQUEST.set("the request")
    for name, pool in [("default", None), ("own", OWN_POOL)]:
        say(f"{name} pool sees {await asyncio.get_running_loop().run_in_executor(pool, REQUEST.get)}")


async def pickles() -> None:
    for pool in [ProcessPoolExecutor(1), PicklingPool()]:
        with pool:
            say(f"{type(pool).__name__} returns {await asyncio.get_running_loop().run_in_executor(pool, abs, -7)}")


async def fails() -> None:
    await asyncio.to_thread(int, "no number")


def poll_device(name: str) -> None:
    with Path(name).open("w") as device:
        try:
            fcntl.flock(device, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say(f"two owners of {name}")
        say(f"polls {name}")
        time.sleep(7)


async def polls() -> None:
    task = asyncio.current_task()
    assert task is not None
    while True:
        await asyncio.to_thread(poll_device, task.get_name())


TASKS: list[Callable[[], Coroutine[None, None, None]]] = [
    in_default_pool,
    in_own_pool,
    in_child,
    in_unawaited_child,
    times_out,
    queued,
    shares,
    looks_up,
    looks_up_ipv4,
    in_subclass,
    queued_in_subclass,
    last_in_subclass,
    in_process,
    reads_context,
    pickles,
    fails,
    polls,
]


async def work(key: str, token: int) -> None:
    say(f"start {key} {token}")
    try:
        await next(task for task in TASKS if task.__name__ == key.split("-")[0])()
        await asyncio.Event().wait()
    finally:
        say(f"stop {key} {token}")


async def main() -> None:
    loop = asyncio.get_running_loop()
    say(f"loop of {type(loop).__module__}")
    loop.set_default_executor(ThreadPoolExecutor(int(os.environ["THREADS"])))
    if "WRAPS" in os.environ:
        copy_context_into_threads(loop)
    await run_tasks(lambda: json.loads(Path("keys").read_bytes()), work, **json.loads(os.environ["OPTIONS"]))


if __name__ == "__main__":
    importlib.import_module(os.environ["EVENT_LOOP"]).run(main())
