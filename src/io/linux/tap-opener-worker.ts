import { errorText } from '../../core/error-text.ts';
import { serveRequests } from '../threads/serve-requests.ts';
import { SyscallError } from './ffi.ts';
import { openTapIn, type TapQueues } from './tap.ts';

export interface TapRequest {
  readonly netnsPath: string;
  readonly device: string;
  readonly queues: number;
}

/** Response of the thread that opens TAPs: the open TAP, or an error message and code. */
export interface TapAnswer {
  readonly tap?: TapQueues;
  readonly message?: string;
  readonly code?: string;
}

serveRequests(answer);

function answer({ netnsPath, device, queues }: TapRequest): TapAnswer {
  try {
    return { tap: openTapIn(netnsPath, device, queues) };
  } catch (error) {
    const message = errorText(error);
    return { message, ...(error instanceof SyscallError ? { code: error.code } : {}) };
  }
}
