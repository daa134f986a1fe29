// A user of `runTasks`. `../run_tasks.rs` describes its keys and files.

import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { runTasks } from "../../../../../../examples/node/run-tasks.mjs";

const load = async () => JSON.parse(readFileSync("keys", "utf8"));
const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);

/**
 * @param {number | string} key
 * @param {{ signal: AbortSignal, token: number }} lease
 */
async function work(key, { signal, token }) {
  console.log(`start ${key} ${token}`);
  try {
    if (key === "fails") throw new Error("a bad account");
    if (key === "slow") console.log("waits for the gate");
    while (key === "hangs" && !existsSync("gate")) block();
    while (key === "slow" && !existsSync("gate")) await sleep(20);
    if (!signal.aborted) await once(signal, "abort");
  } finally {
    console.log(`stop ${key} ${token}`);
  }
}

try {
  await runTasks(load, work, { reloadEvery: 0.1, watchdog: JSON.parse(process.env.WATCHDOG ?? "") });
} catch {
  console.log("lives on");
  await sleep(600_000);
}
