// Runs one async task for each key that this worker owns, under `n-and-i exec --socket`.
//
// Copy this file into your project. It needs Node 18, and only the standard library.

import { createHash } from "node:crypto";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

// In seconds.
const FIRST_BACKOFF = 1;
const MAX_BACKOFF = 60;
const LOAD_TIMEOUT = 60;
// Node fires a longer timer at once.
const LONGEST_TIMER = 2_000_000;
// All tasks share this reason, because creating thousands of errors would delay a release.
const ABORTED = AbortSignal.abort().reason;

/** @typedef {number | bigint | string} Key */
/**
 * @template K
 * @typedef {() => Iterable<K> | Promise<Iterable<K>>} Load
 */
/**
 * @template K
 * @typedef {(key: K, lease: { signal: AbortSignal, token: number }) => Promise<unknown>} Work
 */

/**
 * Runs `work(key, { signal, token })` for each owned key. Resolves when `exec` shuts down.
 *
 * @template {Key} K
 * @param {Load<K>} load Returns the keys of the whole group, as integers or strings. An error in its first call is
 *   thrown. After a later one, the previous keys stay.
 * @param {Work<K>} work Must end soon after `signal` aborts, and leave nothing running: the key moves only then.
 *   If it throws or returns earlier, it is restarted with backoff. `token` is the fencing token.
 * @param {object} [options]
 * @param {number} [options.reloadEvery] The seconds between two loads.
 * @param {number | null} [options.watchdog] If the event loop hangs for this many seconds, `exec` restarts the
 *   program. Pass `null` to use a debugger.
 */
export async function runTasks(load, work, { reloadEvery = 5, watchdog = 30 } = {}) {
  const path = process.env.N_AND_I_SOCKET;
  if (!path) throw new Error("N_AND_I_SOCKET is not set: run this program with n-and-i exec --socket");
  if (typeof work !== "function") throw new TypeError(`work is ${inspect(work)}, must be an async function`);
  checkSeconds("reloadEvery", reloadEvery);
  if (watchdog !== null) checkSeconds("watchdog", watchdog);

  // Load first, because the worker joins its group as soon as the program connects.
  let keys = await loadByPartition(load);
  const socket = connect(path);
  const ending = new AbortController();
  /** @type {Map<number, Partition<K>>} The partitions that are not released yet. */
  const partitions = new Map();

  /** @param {object} message */
  function send(message) {
    if (socket.writable) socket.write(JSON.stringify(message) + "\n");
  }

  /** @param {{ partition: number, id: number }} lost */
  async function release({ partition, id }) {
    await partitions.get(partition)?.stop();
    partitions.delete(partition);
    send({ type: "released", partition, id });
  }

  async function keepLoading() {
    while (await pause(reloadEvery, ending.signal)) {
      try {
        keys = await loadByPartition(load);
      } catch (error) {
        console.error("loading keys failed, so the previous ones stay:", error);
      }
      for (const [number, partition] of partitions) partition.reconcile(keys.get(number));
    }
  }

  /** @param {number} within */
  async function keepAlive(within) {
    do {
      send({ type: "alive", within_seconds: within });
    } while (await pause(within / 10, ending.signal));
  }

  void keepLoading();
  if (watchdog !== null) void keepAlive(watchdog);
  try {
    for await (const line of createInterface({ input: socket })) {
      const event = JSON.parse(line);
      if (event.type === "gained") {
        const partition = new Partition(work, event.token);
        partitions.set(event.partition, partition);
        partition.reconcile(keys.get(event.partition));
      } else if (event.type === "lost") {
        void release(event);
      } else if (event.type === "error") {
        throw new Error(event.message);
      }
    }
  } finally {
    // The process may live on, as in a web server. The closed socket makes `exec` restart it, and
    // releases nothing before it is dead.
    socket.destroy();
    ending.abort();
    await Promise.all([...partitions.values()].map((partition) => partition.stop()));
  }
}

/**
 * Maps a key as the Rust library does. Most negative integers get a negative result, and so have no owner.
 * @param {Key} key
 * @param {number} count
 */
export function partitionOf(key, count) {
  if (typeof key === "string") {
    return parseInt(createHash("md5").update(key).digest("hex").slice(0, 7), 16) % count;
  }
  if (typeof key === "bigint" || Number.isSafeInteger(key)) {
    return Number(BigInt(key) % BigInt(count));
  }
  throw new TypeError(`a key is ${inspect(key)}, must be a string, a safe integer or a bigint`);
}

/**
 * The tasks of one partition.
 * @template K
 */
class Partition {
  /** @type {Map<K, { controller: AbortController, ended: Promise<unknown> }>} Includes tasks that are stopping. */
  running = new Map();
  isStopping = false;

  /**
   * @param {Work<K>} work
   * @param {number} token
   */
  constructor(work, token) {
    this.work = work;
    this.token = token;
  }

  /** @param {Set<K>} wanted */
  reconcile(wanted = new Set()) {
    if (this.isStopping) return;
    for (const [key, { controller }] of this.running) {
      if (!wanted.has(key)) controller.abort(ABORTED);
    }
    for (const key of wanted) {
      // If a key returns while its old task is still stopping, a later load starts it.
      if (this.running.has(key)) continue;
      const controller = new AbortController();
      const ended = this.keepRunning(key, controller.signal).then(() => this.running.delete(key));
      this.running.set(key, { controller, ended });
    }
  }

  /** Stops the tasks, and waits until all have ended. */
  async stop() {
    this.reconcile(new Set());
    this.isStopping = true;
    await Promise.all([...this.running.values()].map((task) => task.ended));
  }

  /**
   * @param {K} key
   * @param {AbortSignal} signal
   */
  async keepRunning(key, signal) {
    let backoff = FIRST_BACKOFF;
    while (!signal.aborted) {
      const began = performance.now();
      // Each attempt has its own signal, so that what it has tied to that signal ends before the next one.
      const attempt = new AbortController();
      const abort = () => attempt.abort(ABORTED);
      signal.addEventListener("abort", abort);
      try {
        await this.work(key, { signal: attempt.signal, token: this.token });
      } catch (error) {
        const isAbort = signal.aborted && error instanceof Error && error.name === "AbortError";
        if (!isAbort) console.error("task %o failed:", key, error);
      }
      signal.removeEventListener("abort", abort);
      abort();
      if (signal.aborted) return;
      if (performance.now() - began > 1000 * MAX_BACKOFF) backoff = FIRST_BACKOFF;
      await pause(backoff * (1 + Math.random() / 2), signal);
      backoff = Math.min(2 * backoff, MAX_BACKOFF);
    }
  }
}

/**
 * @template {Key} K
 * @param {Load<K>} load
 */
async function loadByPartition(load) {
  const count = Number(process.env.N_AND_I_PARTITION_COUNT);
  /** @type {Iterable<K>} */
  const keys = await new Promise((resolve, reject) => {
    const timer = setTimeout(reject, 1000 * LOAD_TIMEOUT, new Error(`load timed out after ${LOAD_TIMEOUT} s`));
    // A hanging load must not keep the process alive after a shutdown.
    timer.unref();
    const loading = Promise.resolve(load());
    loading.then(resolve, reject).finally(() => clearTimeout(timer));
  });
  if (typeof keys === "string") throw new TypeError(`load returned ${inspect(keys)}, must return an array of keys`);
  /** @type {Map<number, Set<K>>} */
  const byPartition = new Map();
  let ownerless;
  for (const key of keys) {
    const partition = partitionOf(key, count);
    if (partition < 0) ownerless = key;
    const others = byPartition.get(partition) ?? new Set();
    byPartition.set(partition, others.add(key));
  }
  if (ownerless !== undefined) console.warn("negative keys have no owner, such as %o", ownerless);
  return byPartition;
}

/**
 * Sleeps, and returns true. Returns false as soon as the signal aborts.
 * @param {number} seconds
 * @param {AbortSignal} signal
 */
function pause(seconds, signal) {
  return sleep(1000 * seconds, true, { signal }).catch(() => false);
}

/**
 * @param {string} name
 * @param {number} value
 */
function checkSeconds(name, value) {
  if (!Number.isFinite(value) || value <= 0 || value > LONGEST_TIMER) {
    throw new RangeError(`${name} is ${inspect(value)}, must be a number of seconds above 0, up to ${LONGEST_TIMER}`);
  }
}
