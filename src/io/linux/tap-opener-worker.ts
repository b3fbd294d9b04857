import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import { errorText } from '../../core/error-text.ts';
import { SyscallError } from './ffi.ts';
import { openTapIn, type TapQueues } from './tap.ts';

/** Request to open a TAP in a network namespace. */
export interface TapRequest {
  readonly id: number;
  readonly netnsPath: string;
  readonly device: string;
  readonly queues: number;
}

/** Response of the thread that opens TAPs: the open TAP, or an error message and code. */
export interface TapAnswer {
  readonly id: number;
  readonly tap?: TapQueues;
  readonly message?: string;
  readonly code?: string;
}

// Save Node's compile cache now, because this worker thread is terminated when idle, without saving
// the cache.
flushCompileCache();
parentPort?.on('message', (request: TapRequest) => {
  parentPort?.postMessage(answer(request));
});

function answer({ id, netnsPath, device, queues }: TapRequest): TapAnswer {
  try {
    return { id, tap: openTapIn(netnsPath, device, queues) };
  } catch (error) {
    const message = errorText(error);
    return { id, message, ...(error instanceof SyscallError ? { code: error.code } : {}) };
  }
}
