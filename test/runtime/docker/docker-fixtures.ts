import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import { Engine } from '../../../src/io/docker/engine.ts';
import { EngineClient } from '../../../src/io/docker/engine-client.ts';
import { EngineWatcher } from '../../../src/io/docker/engine-watcher.ts';
import { RunClient } from '../../../src/io/docker/run-client.ts';
import { runCommand } from '../../../src/io/process.ts';
import type {
  ContainerAssignment,
  TaskAssignment,
} from '../../../src/protocol/session-protocol.ts';
import { DockerFiles } from '../../../src/runtime/docker/docker-files.ts';
import { DockerImages } from '../../../src/runtime/docker/docker-images.ts';
import { DockerRuntime } from '../../../src/runtime/docker/docker-runtime.ts';
import type { DockerOwner } from '../../../src/runtime/docker/docker-tasks.ts';
import { DockerVolumes } from '../../../src/runtime/docker/docker-volumes.ts';
import { PulledImages } from '../../../src/runtime/docker/pulled-images.ts';
import { ResolverFiles } from '../../../src/runtime/docker/resolver-files.ts';
import { VolumeJournal } from '../../../src/runtime/docker/volume-journal.ts';
import { LogBounds } from '../../../src/runtime/log-bounds.ts';
import { SYSTEM_CLOCK, shellTask } from '../fixtures.ts';
import { FakeDocker } from './fake-docker.ts';

/** Cluster and node that own the test tasks. */
export const OWNER: DockerOwner = { clusterId: 'cluster1', nodeId: 'node1' };
/** Labels that identify the containers of {@link OWNER}. */
export const OWNER_LABELS: Readonly<Record<string, string>> = {
  'weft.cluster': OWNER.clusterId,
  'com.docker.swarm.node.id': OWNER.nodeId,
};

/** A fake engine with a client, a watcher and a factory for runtimes. */
export interface DockerWorld {
  readonly docker: FakeDocker;
  readonly client: RunClient;
  /** Log of network calls: `+id` for `ensure` and `-id` for `release`. */
  readonly networks: string[];
  /**
   * Creates a runtime on the same engine, as a restarted agent would. Close the previous runtime
   * first.
   */
  runtime(whileReleasing?: () => Promise<void>): DockerRuntime;
  /** Watcher that delivers the engine's events to the runtimes. */
  readonly watcher: EngineWatcher;
  readonly folder: string;
  readonly journal: VolumeJournal;
  readonly volumes: DockerVolumes;
  /** Scope of the volumes. It runs no timer, and its clocks are `time`. */
  readonly scope: Scope;
  readonly time: { epochMs: number; nowMs: number };
}

/**
 * Starts a fake engine with its client and watcher. The test's teardown stops them.
 *
 * @param apiVersion - Highest API version that the engine supports.
 */
export async function dockerWorld(t: Test, apiVersion = '1.51'): Promise<DockerWorld> {
  const folder = mkdtempSync(join(tmpdir(), 'weft-docker-'));
  const docker = new FakeDocker(join(folder, 'docker.sock'));
  docker.apiVersion = apiVersion;
  docker.images.add('busybox:latest');
  const engineClient = new EngineClient(new Engine(docker.socketPath, join(folder, 'weft.sock')));
  const watcher = new EngineWatcher({ client: engineClient, clock: SYSTEM_CLOCK, log: SILENT_LOG });
  const client = new RunClient(engineClient);
  const networks: string[] = [];
  const runtimes: DockerRuntime[] = [];
  const time = { epochMs: Date.UTC(2026, 0), nowMs: 0 };
  const clock = { nowMs: () => time.nowMs, epochMs: () => time.epochMs };
  const scope = new Scope({ clock, schedule: () => () => {}, log: SILENT_LOG });
  const path = join(folder, 'volumes.json');
  const journal = new VolumeJournal({ scope, onChanged: () => {} }, { path, ...OWNER });
  const volumes = new DockerVolumes({
    scope,
    client,
    watcher,
    journal,
    enginePid: () => process.pid,
  });
  const pulled = new PulledImages({ scope, client }, join(folder, 'pulled-images.json'));
  await docker.start();
  watcher.start();
  t.teardown(async () => {
    await Promise.all(runtimes.map((runtime) => runtime.close()));
    await scope.close();
    await watcher.close();
    await docker.stop();
    rmSync(folder, { recursive: true });
  });
  const content = (id: string) => (id === 'absent' ? undefined : Buffer.from(`content of ${id}`));
  const files = new DockerFiles(
    {
      log: SILENT_LOG,
      run: runCommand,
      content,
      enginePid: () => process.pid,
      engineInfo: () => engineClient.info(),
    },
    join(folder, 'files'),
  );
  const runtime = (whileReleasing?: () => Promise<void>): DockerRuntime => {
    const made = new DockerRuntime(
      {
        clock: SYSTEM_CLOCK,
        log: SILENT_LOG,
        client,
        watcher,
        networks: {
          ensure: async (networkId) => {
            networks.push(`+${networkId}`);
            return { name: `engine-${networkId}`, nameservers: ['10.0.1.1'] };
          },
          release: async (networkId) => {
            await whileReleasing?.();
            networks.push(`-${networkId}`);
          },
        },
        files,
        resolvers: new ResolverFiles({
          enginePid: () => process.pid,
          engineInfo: async () => ({ dataDirectory: folder }),
        }),
        images: new DockerImages({ scope, client, pulled, content }),
        logs: new LogBounds({ log: SILENT_LOG, client, settings: () => undefined }, OWNER.nodeId),
        volumes,
        mountsOf: ({ mounts = [] }) => mounts,
        procDirectory: () => '/proc',
      },
      OWNER,
    );
    runtimes.push(made);
    return made;
  };
  return { docker, client, networks, runtime, watcher, folder, journal, volumes, scope, time };
}

/** Returns a container task with the image busybox. */
export function dockerTask(
  container: Partial<ContainerAssignment> = {},
  overrides: Partial<TaskAssignment> = {},
): TaskAssignment {
  return {
    ...shellTask('', overrides),
    runtime: 'docker',
    argv: [],
    container: { image: 'busybox', labels: {}, ...container },
    ...overrides,
  };
}

/** Signal that never aborts. */
export const NEVER_ABORTED: AbortSignal = new AbortController().signal;
