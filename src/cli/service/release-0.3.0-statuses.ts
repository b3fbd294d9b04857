// Leaders up to release 0.3.0 give these facts only in the sentences of a status.
import type { Task } from '../common/docker-types.ts';

export function failedTaskInMessage(message: string): string | undefined {
  return /task (\S+)$/.exec(message)?.[1];
}

export function hasBypassInMessage(message: string): boolean {
  return message.includes("connections to the tasks' own addresses bypass the share");
}

export function lacksEngineByError({ Status }: Task): boolean {
  return /no suitable node \(runtime "docker" not available on \d+ nodes?\)/.test(
    Status?.Err ?? '',
  );
}
