// Module for `node --import` that logs an agent's child processes, and the opening of its gossip
// socket.
import { subscribe } from 'node:diagnostics_channel';
import { writeSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';

if (isMainThread) {
  subscribe('udp.socket', () => writeSync(2, 'spy: gossip\n'));
  subscribe('child_process', (message) => {
    const child = (message as { process: { spawnargs: readonly string[] } }).process;
    queueMicrotask(() => writeSync(2, `spy: ${child.spawnargs.join(' ').split('\n')[0]}\n`));
  });
}
