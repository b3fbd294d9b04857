import { execFile, execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { machine } from 'node:os';
import { promisify } from 'node:util';
import type { LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';

const run = promisify(execFile);

/** Debian's `libfaketime`: it gives a process another wall clock. */
const FAKETIME = `/usr/lib/${machine()}-linux-gnu/faketime/libfaketimeMT.so.1`;
/** What a host has for its state, in MiB: etcd alone takes some 300. */
const DISK_MIB = 700;
/** How far clocks jump, forth and back. */
const JUMP_SECONDS = 3_600;

/** What happens to a host. */
export interface Mishap {
  readonly name: string;
  /** @returns what ends it */
  readonly begin: (lab: Lab, agent: LabAgent) => Promise<() => Promise<void>>;
}

/** Gives an agent that has not started a small disk, and a clock of its own. */
export function prepareForMishaps(agent: LabAgent): void {
  mkdirSync(agent.stateDirectory, { recursive: true });
  const options = ['-t', 'tmpfs', '-o', `size=${DISK_MIB}m,mode=700`];
  execFileSync('mount', [...options, 'weft-test', agent.stateDirectory]);
  giveOwnClock(agent, 0);
}

/** Gives an agent that has not started a clock that is `seconds` ahead. */
export function giveOwnClock(agent: LabAgent, seconds: number): void {
  setClock(agent, seconds);
  agent.environment = {
    LD_PRELOAD: FAKETIME,
    FAKETIME_TIMESTAMP_FILE: clockFile(agent),
    FAKETIME_NO_CACHE: '1',
    FAKETIME_DONT_FAKE_MONOTONIC: '1',
  };
}

/** All that can happen to a host of an agent which was {@link prepareForMishaps prepared}. */
export const MISHAPS: readonly Mishap[] = [
  {
    name: 'agent killed',
    begin: async (_, agent) => {
      await agent.kill();
      return () => agent.start();
    },
  },
  {
    name: 'agent stopped',
    begin: async (_, agent) => {
      await agent.stop();
      return () => agent.start();
    },
  },
  {
    name: 'host cut off',
    begin: async (lab, agent) => {
      lab.setLink(agent.host, false);
      return async () => lab.setLink(agent.host, true);
    },
  },
  {
    name: 'power lost',
    begin: async (_, agent) => {
      killMember(agent);
      await agent.kill();
      return () => agent.start();
    },
  },
  {
    name: 'disk full',
    begin: async (_, agent) => {
      const filler = `${agent.stateDirectory}/filler`;
      // It fails when nothing is left, which is what it is for.
      await run('dd', ['if=/dev/zero', `of=${filler}`, 'bs=64k']).catch(() => {});
      return async () => rmSync(filler, { force: true });
    },
  },
  {
    name: 'clock an hour ahead',
    begin: async (_, agent) => jump(agent, JUMP_SECONDS),
  },
  {
    name: 'clock an hour behind',
    begin: async (_, agent) => jump(agent, -JUMP_SECONDS),
  },
];

function jump(agent: LabAgent, seconds: number): () => Promise<void> {
  setClock(agent, seconds);
  return async () => setClock(agent, 0);
}

/** Sets the clock of an agent that has its own. */
export function setClock(agent: LabAgent, seconds: number): void {
  writeFileSync(clockFile(agent), `${seconds < 0 ? '' : '+'}${seconds}`);
}

/** Not on the disk that gets full. */
function clockFile({ stateDirectory }: LabAgent): string {
  return `${stateDirectory}-clock`;
}

/** Kills the member of etcd, if the host has one. */
export function killMember({ stateDirectory }: LabAgent): void {
  const path = `${stateDirectory}/manager/etcd/process`;
  if (!existsSync(path)) return;
  const { pid } = JSON.parse(readFileSync(path, 'utf8')) as { readonly pid: number };
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // It had ended.
  }
}
