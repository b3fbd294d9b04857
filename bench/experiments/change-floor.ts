// Measures the CPU time that Node and the kernel need for the I/O of one service change, without
// weft's logic. The result is a lower bound for the row `change` of the area `worker`.
//
//   npx node bench/experiments/change-floor.ts
import { type ChildProcess, fork } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { writeJsonFile } from '../../src/io/json-file.ts';
import { NodeGossipCipher } from '../../src/node/gossip/gossip-cipher.ts';
import { cpuMs } from '../cluster/process-usage.ts';

const NODES = 20;
const CHANGES = 60;
/** Interval between two messages of a change. */
const MESSAGE_INTERVAL_MS = 200;
/** Delay after startup, so that V8 can collect the garbage from loading modules. */
const SETTLE_MS = 20_000;
/** Datagrams that a node receives for an average change in `npm run bench -- cluster`. */
const DATAGRAMS = ['delta', 'repeat', 'confirm', 'delta', 'repeat'] as const;
const ECHO = `const { parentPort } = require('node:worker_threads');
parentPort.on('message', () => parentPort.postMessage(0));`;
const KEY = new Uint8Array(32);
const NONCE = new Uint8Array(12);
const NO_DATA = new Uint8Array(0);
const cipher = new NodeGossipCipher();

/** Encrypts a datagram of the size of an endpoint. */
function datagram(kind: string): Uint8Array {
  const text = JSON.stringify({ kind, endpoint: 'x'.repeat(380) });
  return cipher.seal(KEY, NONCE, Buffer.from(text), NO_DATA);
}

/**
 * Imitates a node's I/O: decrypts datagrams, posts changes to a thread, and saves endpoints and
 * assignments to files.
 */
function serve(path: string): void {
  const thread = new Worker(ECHO, { eval: true }).on('message', () => {});
  const socket = createSocket('udp4', (sealed, from) => {
    const text = Buffer.from(cipher.open(KEY, NONCE, sealed, NO_DATA) ?? NO_DATA).toString();
    const message = JSON.parse(text) as { readonly kind: string };
    if (message.kind === 'confirm') socket.send(datagram('confirmed'), from.port, from.address);
    if (message.kind !== 'delta') return;
    thread.postMessage(message);
    appendFileSync(`${path}.jsonl`, text);
  });
  process.on('message', (assignments) => {
    thread.postMessage(0);
    void writeJsonFile(`${path}.json`, assignments);
  });
  process.on('disconnect', () => process.exit());
  socket.bind(0, '127.0.0.1', () => process.send?.(socket.address().port));
}

/**
 * Sends the messages of all changes, and returns the CPU time per node and change in milliseconds.
 */
async function measure(nodes: readonly ChildProcess[]): Promise<number> {
  const ports = await Promise.all(nodes.map((node) => once(node, 'message')));
  const usedMs = (): number => nodes.reduce((sum, { pid = 0 }) => sum + cpuMs(pid), 0);
  const socket = createSocket('udp4').unref();
  await delay(SETTLE_MS);
  const beforeMs = usedMs();
  for (let change = 0; change < CHANGES; change++) {
    // Two out of three changes create or remove a service, which sends new assignments to each
    // node.
    if (change % 3 !== 0) for (const node of nodes) node.send({ service: 'x'.repeat(1_300) });
    for (const kind of DATAGRAMS) {
      await delay(MESSAGE_INTERVAL_MS);
      for (const [port] of ports) socket.send(datagram(kind), port, '127.0.0.1');
    }
    await delay(MESSAGE_INTERVAL_MS);
  }
  return (usedMs() - beforeMs) / NODES / CHANGES;
}

async function main(): Promise<void> {
  const directory = mkdtempSync(`${tmpdir()}/weft-change-floor-`);
  const nodes = Array.from({ length: NODES }, (_, index) =>
    fork(import.meta.filename, [`${directory}/${index}`]),
  );
  try {
    process.stdout.write(`${(await measure(nodes)).toFixed(2)} ms for each node and change\n`);
  } finally {
    for (const node of nodes) node.kill();
    rmSync(directory, { recursive: true });
  }
}

const [, , path] = process.argv;
if (path === undefined) await main();
else serve(path);
