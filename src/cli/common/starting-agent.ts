import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { uptime } from 'node:os';
import { dirname } from 'node:path';
import { parseProcessStat } from '../../io/process.ts';

/** Maximum age in seconds up to which a `weft agent` process counts as still starting. */
const START_SECONDS_MAX = 60;
/** Clock ticks per second in /proc (`USER_HZ`). */
const TICKS_PER_SECOND = 100;
const PROGRAM = /(^|\/)weft(\.mjs)?$/;

/**
 * Checks whether a recently started `weft agent` process is about to open the given socket.
 * `systemctl restart` returns before the socket exists. Synchronous reads keep the search fast on a
 * host with thousands of processes.
 *
 * @param isDefault - True if `socketPath` is the default path, which the agent's command line need
 *   not name.
 */
export function isAgentStarting(socketPath: string, isDefault: boolean): boolean {
  const places = [socketPath, dirname(socketPath)];
  for (const pid of existsSync('/proc') ? readdirSync('/proc') : []) {
    if (!/^\d+$/.test(pid)) continue;
    try {
      const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split(/[\0=]/);
      const isAgent = words.some((word, at) => PROGRAM.test(word) && words[at + 1] === 'agent');
      if (!isAgent) continue;
      const isOurs = isDefault ? sharesNetwork(pid) : places.some((place) => words.includes(place));
      if (isOurs && isYoung(pid)) return true;
    } catch {
      // Skip a process whose /proc files are unreadable: it has exited or belongs to another user.
    }
  }
  return false;
}

function sharesNetwork(pid: string): boolean {
  return readlinkSync(`/proc/${pid}/ns/net`) === readlinkSync('/proc/self/ns/net');
}

function isYoung(pid: string): boolean {
  const stat = parseProcessStat(readFileSync(`/proc/${pid}/stat`, 'utf8'));
  return stat !== undefined && uptime() - stat.startTicks / TICKS_PER_SECOND < START_SECONDS_MAX;
}
