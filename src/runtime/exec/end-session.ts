import { open, readdir, readFile } from 'node:fs/promises';
import { constants } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { pidfdSendSignal } from '../../io/linux/ffi.ts';

const POLL_MS = 100;
/** Number of polls after SIGHUP until SIGKILL follows, and in all. */
const GRACE_POLLS = 10;
const POLLS_MAX = 20;

/**
 * Sends SIGHUP to the processes of a session (credentials(7)), and kills those that remain.
 *
 * @param procDirectory - A procfs, also of a PID namespace below this process's.
 * @param leaderPid - PID of the session's leader in that namespace.
 */
export async function endSession(procDirectory: string, leaderPid: number): Promise<void> {
  for (let polls = 0; polls < POLLS_MAX; polls += 1) {
    const members = await membersOf(procDirectory, leaderPid);
    if (members.length === 0) return;
    for (const directory of members) {
      if (polls === 0) await signal(directory, constants.signals.SIGHUP);
      if (polls >= GRACE_POLLS) await signal(directory, constants.signals.SIGKILL);
    }
    await delay(POLL_MS);
  }
}

async function membersOf(procDirectory: string, leaderPid: number): Promise<string[]> {
  const members: string[] = [];
  for (const name of await readdir(procDirectory)) {
    if (!/^\d+$/.test(name)) continue;
    const stat = await readFile(`${procDirectory}/${name}/stat`, 'latin1').catch(() => '');
    const [state, , , session] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    // A leader that has only just started is still in its parent's session.
    const isMember = [name, session].includes(String(leaderPid));
    if (isMember && state !== 'Z') members.push(`${procDirectory}/${name}`);
  }
  return members;
}

/** Signals through the process's directory, because its PID may belong to another namespace. */
async function signal(directory: string, number: number): Promise<void> {
  const handle = await open(directory).catch(() => undefined);
  if (handle === undefined) return; // The process has exited.
  pidfdSendSignal(handle.fd, number);
  await handle.close();
}
