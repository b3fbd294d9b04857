import { readdir, readFile, readlink } from 'node:fs/promises';
import { uptime } from 'node:os';
import { dirname } from 'node:path';
import { parseProcessStat } from './process.ts';

/** Maximum age in seconds up to which a `weft agent` process counts as still starting. */
const START_SECONDS_MAX = 60;
/** Clock ticks per second in /proc (`USER_HZ`). */
const TICKS_PER_SECOND = 100;
const PROGRAM = /(^|\/)weft(\.mjs)?$/;

/**
 * Checks whether a recently started `weft agent` process is about to open the given socket.
 * `systemctl restart` returns before the socket exists.
 *
 * @param isDefault - True if `socketPath` is the default path, which the agent's command line need
 *   not name.
 */
export async function isAgentStarting(socketPath: string, isDefault: boolean): Promise<boolean> {
  const places = [socketPath, dirname(socketPath)];
  for (const pid of await readdir('/proc').catch(() => [])) {
    if (!/^\d+$/.test(pid)) continue;
    try {
      const words = (await readFile(`/proc/${pid}/cmdline`, 'utf8')).split(/[\0=]/);
      const isAgent = words.some((word, at) => PROGRAM.test(word) && words[at + 1] === 'agent');
      if (!isAgent) continue;
      const isOurs = isDefault
        ? await sharesNetwork(pid)
        : places.some((place) => words.includes(place));
      if (isOurs && (await isYoung(pid))) return true;
    } catch {
      // Skip a process whose /proc files are unreadable: it has exited or belongs to another user.
    }
  }
  return false;
}

async function sharesNetwork(pid: string): Promise<boolean> {
  return (await readlink(`/proc/${pid}/ns/net`)) === (await readlink('/proc/self/ns/net'));
}

async function isYoung(pid: string): Promise<boolean> {
  const stat = parseProcessStat(await readFile(`/proc/${pid}/stat`, 'utf8'));
  return stat !== undefined && uptime() - stat.startTicks / TICKS_PER_SECOND < START_SECONDS_MAX;
}
