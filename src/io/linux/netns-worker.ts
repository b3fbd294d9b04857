import { writeFileSync } from 'node:fs';
import { errorText, operationFailed } from '../../core/coded-error.ts';
import { serveRequests } from '../threads/serve-requests.ts';
import { SyscallError } from './ffi.ts';
import { type Opened, openWanted, runInNetns, type Wanted } from './run-in-netns.ts';

/** Request to open something in a namespace, or to write its settings. Null only starts the thread. */
export type NetnsRequest =
  | { readonly netnsPath: string; readonly wanted: Wanted }
  | { readonly netnsPath: string; readonly sysctls: Readonly<Record<string, string>> }
  | null;

/** Response of the thread: the open descriptors, or an error's message and code. */
export type NetnsAnswer = Opened | { readonly message: string; readonly code?: string };

serveRequests(answer);

function answer(request: NetnsRequest): NetnsAnswer {
  if (request === null) return { fds: [] };
  const work = () => ('wanted' in request ? openWanted(request.wanted) : write(request.sysctls));
  try {
    return runInNetns(request.netnsPath, work);
  } catch (error) {
    return {
      message: errorText(error),
      ...(error instanceof SyscallError && { code: error.code }),
    };
  }
}

function write(sysctls: Readonly<Record<string, string>>): Opened {
  for (const [key, value] of Object.entries(sysctls)) {
    try {
      writeFileSync(`/proc/sys/${key}`, value, { flag: 'r+' });
    } catch (error) {
      const { code, syscall } = error as NodeJS.ErrnoException;
      if (code === 'ENOENT' && syscall === 'open') continue;
      throw operationFailed(`Cannot set ${key} to ${value}: ${syscall} failed with ${code}`);
    }
  }
  return { fds: [] };
}
