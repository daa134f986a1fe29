"""Runs one asyncio task for each key that this worker owns, under `n-and-i exec --socket`.

Copy this file into your project. It needs Python 3.11, and only the standard library.
"""

import asyncio
import contextvars
import hashlib
import inspect
import json
import logging
import math
import os
import random
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=int | str)
Result = TypeVar("Result")
Load = Callable[[], Iterable[Key] | Awaitable[Iterable[Key]]]
Work = Callable[[Key, int], Awaitable[object]]

# In seconds.
FIRST_BACKOFF = 1
MAX_BACKOFF = 60
LOAD_TIMEOUT = 60
CLEANUP_TIME = 5

log = logging.getLogger("n_and_i")


async def run_tasks(load: Load[Key], work: Work[Key], *, reload_every: float = 5, watchdog: float | None = 30) -> None:
    """Runs `work(key, fencing_token)` for each owned key. Returns when `exec` shuts down.

    `load` returns the keys of the whole group, as integers or strings, and should be async if it does I/O. It runs
    every `reload_every` seconds. An error in its first call is raised. After a later one, the previous keys stay.

    `work` is cancelled when its key moves or is removed, and must not leave anything running: for threads, use
    `to_thread` of this module. It is cancelled again after `CLEANUP_TIME`. If it raises or returns while it owns its
    key, it is restarted with backoff.

    If the event loop hangs for `watchdog` seconds, `exec` restarts the program. Pass `None` to use a debugger.
    """
    if "N_AND_I_SOCKET" not in os.environ:
        raise RuntimeError("N_AND_I_SOCKET is not set: run this program with n-and-i exec --socket")
    if not reload_every > 0:
        raise ValueError(f"reload_every is {reload_every!r}, must be above 0")
    if watchdog is not None and not 0 < watchdog < math.inf:
        raise ValueError(f"watchdog is {watchdog!r}, must be finite and above 0, or None")
    try:
        inspect.signature(work, follow_wrapped=False).bind("key", "token")
    except TypeError:
        raise TypeError(f"work is {work!r}, must be an async function of a key and a token") from None

    # Load first, because the worker joins its group as soon as the program connects.
    try:
        keys = await _load_by_partition(load)
    except Exception as error:
        # In a background task, nobody might ever see the exception.
        log.error("loading keys failed, so the worker does not start: %r", error)
        raise
    lines, replies = await asyncio.open_unix_connection(os.environ["N_AND_I_SOCKET"])
    async with asyncio.TaskGroup() as tasks:
        worker = _Worker(keys, work, replies, tasks)
        timers = [tasks.create_task(worker.keep_loading(load, reload_every))]
        if watchdog is not None:
            timers.append(tasks.create_task(worker.keep_alive(watchdog)))
        try:
            async for line in lines:
                worker.handle(line)
        finally:
            # The process may live on, as in a web server. The closed socket makes `exec` restart it, and
            # releases nothing before it is dead.
            replies.close()
            for timer in timers:
                timer.cancel()
            await worker.stop()


def partition_of(key: int | str, count: int) -> int:
    """Maps a key as the Rust library does. Most negative integers get a negative result, and so have no owner."""
    if isinstance(key, str):
        # Python's own hash() differs between processes.
        return int(hashlib.md5(key.encode(), usedforsecurity=False).hexdigest()[:7], 16) % count
    if isinstance(key, int) and not isinstance(key, bool):
        return key % count if key >= 0 else -(-key % count)
    raise TypeError(f"a key is {key!r}, must be an int or a str")


async def to_thread(function: Callable[..., Result], /, *args: object, **kwargs: object) -> Result:
    """Like `asyncio.to_thread`, but a cancellation waits for the thread, which would otherwise outlive the lease."""
    # Either the thread or a cancellation takes this lock. So a call that is still queued never starts.
    claim = threading.Lock()

    def run() -> Result:
        if not claim.acquire(blocking=False):
            raise asyncio.CancelledError
        return function(*args, **kwargs)

    call = asyncio.get_running_loop().run_in_executor(None, contextvars.copy_context().run, run)
    cancellation = None
    while not call.done():
        try:
            await asyncio.wait([call])
        except asyncio.CancelledError as error:
            cancellation = error
            if claim.acquire(blocking=False):
                call.cancel()
    if cancellation is not None:
        raise cancellation
    return call.result()


async def _load_by_partition(load: Load[Key]) -> dict[int, set[Key]]:
    count = int(os.environ["N_AND_I_PARTITION_COUNT"])
    async with asyncio.timeout(LOAD_TIMEOUT):
        loaded = load()
        keys = await loaded if inspect.isawaitable(loaded) else loaded
    if isinstance(keys, str) or not isinstance(keys, Iterable):
        raise TypeError(f"load returned {keys!r}, must return a list or another iterable of keys")
    by_partition: dict[int, set[Key]] = {}
    for key in keys:
        by_partition.setdefault(partition_of(key, count), set()).add(key)
    lowest = min(by_partition, default=0)
    if lowest < 0:
        log.warning("negative keys have no owner, such as %r", next(iter(by_partition[lowest])))
    return by_partition


class _KeyTask:
    """Keeps the work on one key running until it is stopped."""

    def __init__(self, work: Work[Key], key: Key, token: int) -> None:
        self.is_stopping = False
        self.task = asyncio.create_task(self._run(work, key, token), name=repr(key))

    def stop(self) -> None:
        # A second cancellation at once would cut the work's cleanup short.
        if not self.is_stopping:
            self.is_stopping = True
            self._cancel()

    def _cancel(self) -> None:
        self.task.cancel()
        # Even correct work can miss a cancellation: `asyncio.wait_for` of Python 3.11 sometimes swallows one.
        asyncio.get_running_loop().call_later(CLEANUP_TIME, self._cancel_again)

    def _cancel_again(self) -> None:
        if not self.task.done():
            log.warning("task %s has not ended, and is cancelled again", self.task.get_name())
            self._cancel()

    async def _run(self, work: Work[Key], key: Key, token: int) -> None:
        backoff = FIRST_BACKOFF
        while True:
            began = time.monotonic()
            try:
                await work(key, token)
            except asyncio.CancelledError:
                # Work also gets this error if it awaits something that somebody else has cancelled.
                if not self.is_stopping:
                    log.warning("task %r was cancelled", key)
            except Exception:
                log.exception("task %r failed", key)
            if self.is_stopping:
                return
            if time.monotonic() - began > MAX_BACKOFF:
                backoff = FIRST_BACKOFF
            await asyncio.sleep(backoff * random.uniform(1, 1.5))
            backoff = min(2 * backoff, MAX_BACKOFF)


class _Worker(Generic[Key]):
    """Starts and stops the keys' tasks as partitions and keys come and go."""

    def __init__(
        self, keys: dict[int, set[Key]], work: Work[Key], replies: asyncio.StreamWriter, tasks: asyncio.TaskGroup
    ) -> None:
        self.keys = keys
        self.work = work
        self.replies = replies
        self.tasks = tasks
        # The fencing token of each owned partition.
        self.tokens: dict[int, int] = {}
        # The tasks of each partition that is not released yet, including those that are stopping.
        self.running: dict[int, dict[Key, _KeyTask]] = {}

    def handle(self, line: bytes) -> None:
        match json.loads(line):
            case {"type": "gained", "partition": partition, "token": token}:
                self.tokens[partition] = token
                self.running[partition] = {}
                self.reconcile(partition)
            case {"type": "lost", "partition": partition, "id": release_id}:
                del self.tokens[partition]
                self.tasks.create_task(self.release(partition, release_id))
            case {"type": "error", "message": message}:
                raise RuntimeError(message)

    def reconcile(self, partition: int) -> None:
        wanted = self.keys.get(partition, set())
        running = self.running[partition]
        for key, entry in list(running.items()):
            if entry.task.done():
                del running[key]
            elif key not in wanted:
                entry.stop()
        # If a key returns while its old task is still stopping, a later load starts it.
        for key in wanted - running.keys():
            running[key] = _KeyTask(self.work, key, self.tokens[partition])

    async def release(self, partition: int, release_id: int) -> None:
        await _stop_all(list(self.running[partition].values()))
        del self.running[partition]
        self.send(type="released", partition=partition, id=release_id)

    async def stop(self) -> None:
        self.tokens.clear()
        await _stop_all([entry for running in self.running.values() for entry in running.values()])

    async def keep_loading(self, load: Load[Key], period: float) -> None:
        while not self.replies.is_closing():
            await asyncio.sleep(period)
            try:
                self.keys = await _load_by_partition(load)
            except (Exception, asyncio.CancelledError):
                # Unless we are ending, a cancellation comes from something that `load` has awaited.
                if self.replies.is_closing():
                    return
                log.exception("loading keys failed, so the previous ones stay")
            for partition in self.tokens:
                self.reconcile(partition)

    async def keep_alive(self, within: float) -> None:
        while True:
            self.send(type="alive", within_seconds=within)
            await asyncio.sleep(within / 10)

    def send(self, **message: object) -> None:
        if not self.replies.is_closing():
            self.replies.write(json.dumps(message).encode() + b"\n")


async def _stop_all(entries: list[_KeyTask]) -> None:
    """Stops the tasks, and waits until all have ended."""
    for entry in entries:
        entry.stop()
    if entries:
        await asyncio.wait([entry.task for entry in entries])
