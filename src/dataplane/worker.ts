import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import { collectGarbage } from '../io/idle-gc.ts';
import { linuxPacketIo, type WorkerStart } from './packet-io.ts';
import { PacketLoop } from './packet-loop.ts';

// The first message holds the startup parameters, or null to exit without starting.
parentPort?.once('message', (start: WorkerStart | null) => {
  parentPort?.close(); // The packet loop has its own channel and never yields to the event loop.
  if (start !== null) new PacketLoop(start, linuxPacketIo(start)).run();
});

// Collect the garbage from loading now. The packet loop would never trigger a collection.
flushCompileCache();
collectGarbage();
