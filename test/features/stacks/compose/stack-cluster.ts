// Helpers that deploy Compose files from a folder to a real manager with a simulated Docker node.
import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import type { Test } from 'tap';
import { type WeftResult, weft } from '../../../cli/fake-agent.ts';
import { type RealManager, startRealManager } from '../../../cli/real-manager.ts';
import { FakeAgent } from '../../../support/manager/manager-agent.ts';

/** Reads all files below a folder, by their paths relative to the folder. */
export function readFolder(folder: string): Map<string, Uint8Array> {
  const paths = readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
  return new Map(paths.map((path) => [relative(folder, path), readFileSync(path)]));
}

/** Serves a manager whose cluster has a large node that runs containers. */
export async function startStackCluster(t: Test): Promise<RealManager> {
  const manager = await startRealManager(t);
  const description = {
    hostname: 'beta',
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 64e9, memoryBytes: 2 ** 38 },
    agentVersion: '0.1.0',
    runtimes: ['process', 'docker'],
  };
  await FakeAgent.join(manager.lab, 'beta', 'worker', { description });
  return manager;
}

/**
 * Runs `weft stack deploy` for the stack `st`.
 *
 * @param files - File contents by absolute path. The working directory is /home/user.
 */
export function deploy(
  { socket }: RealManager,
  composeFiles: readonly string[],
  files: Readonly<Record<string, string | Uint8Array>>,
): Promise<WeftResult> {
  const flags = composeFiles.flatMap((file) => ['-c', file]);
  const env = { WEFT_HOST: `unix://${socket}`, HOME: '/home/user' };
  return weft(undefined, ['stack', 'deploy', '-d', ...flags, 'st'], { env, files });
}
