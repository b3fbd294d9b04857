import { HttpClient } from '../../src/io/http/http-client.ts';
import { DockerEngine, type EngineOptions } from '../../test/support/docker/docker-engine.ts';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import type { ControlSide } from '../control/control-side.ts';

/** Name of Docker Swarm in the `peer` field of a result row. */
export const DOCKER_SWARM = 'docker-swarm';

/** Running Docker Swarm with its engines, which the caller must stop. */
export interface Swarm extends ControlSide {
  readonly engines: readonly DockerEngine[];
}

/**
 * Starts Debian's Docker Engine on each host and joins the engines into a Swarm with default
 * settings. The first engine is a manager. Stop the engines before closing the lab.
 *
 * @param options - Options for each engine.
 * @param role - Role of all engines except the first.
 */
export async function startSwarm(
  lab: Lab,
  hosts: readonly LabHost[],
  options: EngineOptions = {},
  role: 'manager' | 'worker' = 'worker',
): Promise<Swarm> {
  const engines = await startAll(lab, hosts, options);
  const [manager, ...workers] = engines;
  if (manager === undefined) throw new RangeError('Cannot start a Swarm of no hosts');
  const advertise = (engine: DockerEngine): string[] => ['--advertise-addr', engine.host.address];
  await manager.docker(['swarm', 'init', ...advertise(manager)]);
  const { stdout } = await manager.docker(['swarm', 'join-token', '-q', role]);
  const join = ['swarm', 'join', '--token', stdout.trim()];
  for (const worker of workers) {
    await worker.docker([...join, ...advertise(worker), `${manager.host.address}:2377`]);
  }
  const peerName = 'the engine of the manager';
  const api = new HttpClient({ kind: 'unix', path: manager.socket }, { peerName });
  return { name: DOCKER_SWARM, lab, hosts, api, engines };
}

/**
 * Starts an engine on each host. If any engine fails to start, stops the others so that no
 * resources remain.
 */
async function startAll(
  lab: Lab,
  hosts: readonly LabHost[],
  options: EngineOptions,
): Promise<readonly DockerEngine[]> {
  const started = await Promise.allSettled(
    hosts.map((host) => DockerEngine.start(lab, host, options)),
  );
  const engines = started.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
  const failed = started.find((one) => one.status === 'rejected');
  if (failed === undefined) return engines;
  await Promise.all(engines.map((engine) => engine.stop()));
  throw failed.reason;
}
