import { mapConcurrently } from '../../core/promises.ts';
import { isGlobal, isJob } from '../../protocol/docker/service-spec.ts';
import {
  type AgentClient,
  isNotFound,
  isUnavailable,
  REQUESTS_AT_ONCE,
} from '../common/agent-client.ts';
import type { Endpoint } from '../common/api-types.ts';
import type { Service } from '../common/docker-types.ts';
import { replicasOf } from '../spec/service-mode.ts';
import type { WaitClock } from './wait-clock.ts';

/** Maximum number of polls (15 s) until a port accepts connections. */
const FIRST_POLLS = 60;
/** Maximum number of polls (3 s) for the other ports and tasks after that. */
const REST_POLLS = 12;

/** Describes the published ports on which a task does not listen, or returns ''. */
export function closedPortsText(ports: readonly string[] = []): string {
  if (ports.length === 0) return '';
  return `no listener on port ${ports.join(', ')}/tcp`;
}

/** Returns, by task ID, the published ports on which the services' tasks do not listen. */
export async function readClosedPorts(
  client: AgentClient,
  services: readonly string[],
): Promise<ReadonlyMap<string, readonly string[]>> {
  const endpoints = await mapConcurrently(services, REQUESTS_AT_ONCE, (service) =>
    readEndpoints(client, service),
  );
  return new Map(
    endpoints
      .flatMap((those) => those ?? [])
      .map(({ taskId = '', closedPorts = [] }) => [taskId, closedPorts]),
  );
}

export function hasPorts({ Endpoint }: Service): boolean {
  return (Endpoint?.Ports?.length ?? 0) > 0;
}

/**
 * Waits until every node sends flows to the tasks of a running service, and serves its published
 * ports. The wait is bounded, so a port without a listener delays the command only briefly.
 *
 * @returns one message for each port and node that is not ready
 */
export async function waitForPorts(
  client: AgentClient,
  service: Service,
  clock: WaitClock,
): Promise<readonly string[]> {
  const { ID: id = '', Spec: spec } = service;
  const ports = service.Endpoint?.Ports ?? [];
  const hasTasks = isGlobal(spec) || replicasOf(spec) > 0;
  if (isJob(spec) || !hasTasks || (ports.length === 0 && clock.isLate)) return [];
  const targets = ports.flatMap(({ Protocol, TargetPort = 0 }) =>
    (Protocol ?? 'tcp') === 'tcp' ? [TargetPort] : [],
  );
  let closed: readonly number[] = targets;
  for (let polls = 0, restPolls = 0; ; polls += 1) {
    const endpoints = await readEndpoints(client, id);
    if (endpoints === undefined) return []; // This agent cannot list endpoints, so skip the wait.
    const active = endpoints.filter(({ state }) => state === 'active');
    closed = targets.filter((port) => active.every((endpoint) => isClosed(endpoint, port)));
    const isServed = ports.length === 0 || (active.length > 0 && closed.length === 0);
    if (isServed && !endpoints.some(({ state }) => state === 'warm')) break;
    const hasBegun = targets.length === 0 ? active.length > 0 : closed.length < targets.length;
    if (hasBegun) restPolls += 1;
    if (polls >= FIRST_POLLS || restPolls >= REST_POLLS) break;
    if (!(await clock.pause())) return [];
  }
  const late = closed.map((port) => `port ${port}/tcp: no task listens on it yet`);
  const missing = await confirmEndpoints(client, id);
  const what = ports.length > 0 ? 'ports' : 'tasks';
  return [...late, ...missing.map((node) => `node ${node}: it has not confirmed the ${what} yet`)];
}

/** Waits briefly until all nodes know a service's endpoints. Returns the names of the others. */
export async function confirmEndpoints(
  client: AgentClient,
  service: string,
): Promise<readonly string[]> {
  const request = client.call('POST /weft/endpoints/confirm', { query: { service } });
  return (await request.catch(ignoreAbsence))?.missing ?? [];
}

function isClosed({ closedPorts = [] }: Endpoint, port: number): boolean {
  return closedPorts.some((text) => {
    const [first = 0, last = first] = text.split('-').map(Number);
    return port >= first && port <= last;
  });
}

/** Returns undefined if the agent cannot report the endpoints. */
export async function readEndpoints(
  client: AgentClient,
  service: string,
): Promise<readonly Endpoint[] | undefined> {
  const query = { service, network: undefined, node: undefined };
  const answer = await client.call('GET /weft/endpoints', { query }).catch(ignoreAbsence);
  return answer?.endpoints;
}

/** Ignores 404 and 503: an older agent lacks the route, and any may not know the service yet. */
function ignoreAbsence(error: unknown): undefined {
  if (isNotFound(error) || isUnavailable(error)) return undefined;
  throw error;
}
