import { flushCompileCache } from 'node:module';
import { type MessagePort, parentPort } from 'node:worker_threads';
import { collectGarbage } from '../io/idle-gc.ts';
import type { DataPlaneWorkerData } from './commands.ts';
import { PacketLoop } from './packet-loop.ts';

type Start = DataPlaneWorkerData & { readonly channel: MessagePort };

// The first message holds the startup parameters, or null to exit without starting.
parentPort?.once('message', (start: Start | null) => {
  parentPort?.close(); // The packet loop has its own channel and never yields to the event loop.
  if (start !== null) new PacketLoop(start, start.channel).run();
});

// Collect the garbage from loading now. The packet loop would never trigger a collection.
flushCompileCache();
collectGarbage();
