import type { Test } from 'tap';
import type { DockerEngine } from '../../docker/docker-engine.ts';
import { type Difference, explains } from './differences.ts';
import { mismatchesOf, readRecording } from './recordings.ts';
import type { Answer } from './session.ts';

export interface Replay {
  /** Engine behind the agent. The agent offers no API version above its engine's. */
  readonly engine: DockerEngine;
  /** Folder of the recordings, if not this one. */
  readonly folder?: URL;
  readonly differences: readonly Difference[];
  readonly run: (apiVersion: string) => Promise<readonly Answer[]>;
}

/** Runs a script, and checks that its responses have exactly the intended differences. */
export async function replay(t: Test, { engine, folder, differences, run }: Replay): Promise<void> {
  const { stdout } = await engine.docker(['version', '--format', '{{.Server.Version}}']);
  const major = Number.parseInt(stdout, 10) >= 28 ? 28 : 20;
  const { apiVersion, answers } = readRecording(major, folder);

  const mismatches = mismatchesOf(answers, await run(apiVersion));
  const intended = differences.filter((difference) => (difference.major ?? major) === major);
  const unintended = mismatches.filter((one) => !intended.some((known) => explains(known, one)));
  for (const step of new Set([...answers, ...mismatches].map((one) => one.step))) {
    const own = unintended.filter((one) => one.step === step);
    t.strictSame(own, [], `API ${apiVersion}, ${step}`);
  }
  for (const difference of intended) {
    const occurs = mismatches.some((one) => explains(difference, one));
    t.ok(occurs, `${difference.step} differs: ${difference.reason}`);
  }
}
