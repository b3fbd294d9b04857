import { errorText } from '../../core/coded-error.ts';
import { serveRequests } from '../threads/serve-requests.ts';
import { SyscallError } from './ffi.ts';
import { type Opened, openWanted, runInNetns, type Wanted } from './run-in-netns.ts';

/** Request to open something in a namespace. Null only starts the thread. */
export type NetnsRequest = { readonly netnsPath: string; readonly wanted: Wanted } | null;

/** Response of the thread: the open descriptors, or an error's message and code. */
export type NetnsAnswer = Opened | { readonly message: string; readonly code?: string };

serveRequests(answer);

function answer(request: NetnsRequest): NetnsAnswer {
  if (request === null) return { fds: [] };
  try {
    return runInNetns(request.netnsPath, () => openWanted(request.wanted));
  } catch (error) {
    return {
      message: errorText(error),
      ...(error instanceof SyscallError && { code: error.code }),
    };
  }
}
