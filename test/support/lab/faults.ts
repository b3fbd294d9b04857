import { execFile, execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { machine } from 'node:os';
import { promisify } from 'node:util';
import type { LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';

const run = promisify(execFile);

/** Path of Debian's `libfaketime`, which shifts the wall clock of a process. */
const FAKETIME = `/usr/lib/${machine()}-linux-gnu/faketime/libfaketimeMT.so.1`;
/** Size of a host's state disk in MiB. etcd alone needs about 300 MiB. */
const DISK_MIB = 700;
/** Size of a clock jump, forward or backward. */
const JUMP_SECONDS = 3_600;

/** Fault that a test injects into a host. */
export interface Mishap {
  readonly name: string;
  /** Injects the fault and returns a function that repairs it. */
  readonly begin: (lab: Lab, agent: LabAgent) => Promise<() => Promise<void>>;
}

/** Gives an agent a small disk and an adjustable clock. Call before the agent starts. */
export function prepareForMishaps(agent: LabAgent): void {
  mkdirSync(agent.stateDirectory, { recursive: true });
  const options = ['-t', 'tmpfs', '-o', `size=${DISK_MIB}m,mode=700`];
  execFileSync('mount', [...options, 'weft-test', agent.stateDirectory]);
  giveOwnClock(agent, 0);
}

/** Gives an agent an adjustable clock that is `seconds` ahead. Call before the agent starts. */
export function giveOwnClock(agent: LabAgent, seconds: number): void {
  setClock(agent, seconds);
  agent.environment = {
    ...agent.environment,
    LD_PRELOAD: FAKETIME,
    FAKETIME_TIMESTAMP_FILE: clockFile(agent),
    FAKETIME_NO_CACHE: '1',
    FAKETIME_DONT_FAKE_MONOTONIC: '1',
  };
}

/** Faults that tests can inject into a host after {@link prepareForMishaps}. */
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
      // dd is expected to fail once the disk is full.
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

/** Sets the clock offset of an agent that was set up with {@link giveOwnClock}. */
export function setClock(agent: LabAgent, seconds: number): void {
  // All threads read the file at each use of the clock, and must never find it empty.
  const path = clockFile(agent);
  writeFileSync(`${path}.new`, `${seconds < 0 ? '' : '+'}${seconds}`);
  renameSync(`${path}.new`, path);
}

/**
 * Returns the path of an agent's clock offset file. The file lies outside the disk that tests fill.
 */
function clockFile({ stateDirectory }: LabAgent): string {
  return `${stateDirectory}-clock`;
}

/** Kills the host's etcd member, if the host has a member. */
export function killMember({ stateDirectory }: LabAgent): void {
  const path = `${stateDirectory}/manager/etcd/process`;
  if (!existsSync(path)) return;
  const { pid } = JSON.parse(readFileSync(path, 'utf8')) as { readonly pid: number };
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // The member has already exited.
  }
}
