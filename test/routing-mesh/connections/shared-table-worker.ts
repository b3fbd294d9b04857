// Worker thread that stresses a shared connection table for shared-table.test.ts.
import { parentPort, workerData } from 'node:worker_threads';
import { hammer } from './shared-table.ts';

parentPort?.postMessage(hammer(workerData));
