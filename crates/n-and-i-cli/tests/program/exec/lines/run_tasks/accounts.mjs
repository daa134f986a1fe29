// A user of `runTasks`. `../run_tasks.rs` describes its keys and files.

import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { runTasks } from "../../../../../../examples/node/run-tasks.mjs";

const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);

let alternations = 0;

async function waitForGate() {
  console.log("waits for the gate");
  while (!existsSync("gate")) await sleep(20);
}

async function load() {
  const keys = JSON.parse(readFileSync("keys", "utf8"));
  if (keys.includes("traced")) console.log("load begins");
  if (keys.includes("late")) await waitForGate();
  return keys;
}

/**
 * @param {number | string} key
 * @param {{ signal: AbortSignal, token: number }} lease
 */
async function work(key, { signal, token }) {
  console.log(`start ${key} ${token}`);
  try {
    if (String(key).startsWith("fails") || existsSync("broken")) throw new Error("a bad account");
    while (key === "watches" && !signal.aborted) {
      await sleep(20);
      if (existsSync("broken")) throw new Error("a bad account");
    }
    if (key === "alternates") {
      await sleep(alternations++ % 2 === 0 ? 0 : 300);
      throw new Error("a bad account");
    }
    if (String(key).startsWith("returns")) return;
    if (String(key).startsWith("blocks")) block();
    while (String(key).startsWith("spins") && !signal.aborted) {
      console.log("a turn passes");
      block();
      await nextTurn();
    }
    while (key === "hangs" && !existsSync("gate")) block();
    if (key === "slow") await waitForGate();
    if (!signal.aborted) await once(signal, "abort");
  } finally {
    console.log(`stop ${key} ${token}`);
  }
}

const options = JSON.parse(process.env.OPTIONS ?? "");
const { reload_every: reloadEvery, cleanup_time: cleanupTime, watchdog } = options;
try {
  await runTasks(load, work, { reloadEvery, cleanupTime, watchdog });
} catch {
  console.log("lives on");
  await sleep(600_000);
}
