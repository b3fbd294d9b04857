import { readFileSync } from 'node:fs';
import type { HttpClient } from '../../src/io/http/http-client.ts';
import { BUSYBOX_IMAGE } from '../../test/support/docker/docker-images.ts';
import { eventually } from '../../test/support/lab/cluster.ts';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';

const WAIT_MS = 180_000;

/**
 * Cluster under test, either weft or Docker Swarm, driven through the swarm endpoints of the Docker
 * Engine API.
 *
 * Both kinds of cluster receive the same requests on the manager's Unix socket. The benchmark polls
 * for results every 50 ms.
 */
export interface ControlSide {
  /** Name of the cluster in the `peer` field of a result row. */
  readonly name: string;
  readonly lab: Lab;
  /** Hosts of the cluster, the manager first. Each node has the name of its host. */
  readonly hosts: readonly LabHost[];
  /** Client for the manager's API. */
  readonly api: HttpClient;
}

/** Fields of a task in the response to `GET /tasks` that the benchmark reads. */
export interface SideTask {
  readonly ID: string;
  readonly NodeID?: string;
  readonly DesiredState: string;
  readonly Status: { readonly State: string };
}

interface SideNode {
  readonly ID: string;
  readonly Description: { readonly Hostname: string };
  readonly Status: { readonly State: string };
}

/** Network that services of {@link createService} are attached to. */
export const NETWORK = 'bench';

/** Creates the overlay network that the benchmark's services use. */
export async function createNetwork({ api }: ControlSide): Promise<void> {
  const body = { Name: NETWORK, Driver: 'overlay', CheckDuplicate: true };
  await api.json('POST', '/networks/create', { body });
}

/**
 * Creates a service of `replicas` sleeping tasks on {@link NETWORK}, and returns the service ID.
 */
export async function createService(
  { api }: ControlSide,
  name: string,
  replicas: number,
): Promise<string> {
  const body = {
    Name: name,
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: {
      ContainerSpec: {
        Image: BUSYBOX_IMAGE,
        Command: ['sleep'],
        Args: ['1000000'],
        StopSignal: 'SIGKILL',
      },
      Networks: [{ Target: NETWORK }],
    },
    Mode: { Replicated: { Replicas: replicas } },
    EndpointSpec: { Mode: 'dnsrr' },
  };
  const { ID } = (await api.json('POST', '/services/create', { body })) as { readonly ID: string };
  return ID;
}

/** Sets the number of replicas of a service. */
export async function scaleService(
  { api }: ControlSide,
  id: string,
  replicas: number,
): Promise<void> {
  const { Version, Spec } = (await api.json('GET', `/services/${id}`)) as {
    readonly Version: { readonly Index: number };
    readonly Spec: Readonly<Record<string, unknown>>;
  };
  const body = { ...Spec, Mode: { Replicated: { Replicas: replicas } } };
  const query = { version: Version.Index };
  await api.json('POST', `/services/${id}/update`, { query, body });
}

/** Removes a service, and waits until none of its tasks is left. */
export async function removeService(side: ControlSide, id: string): Promise<void> {
  await side.api.json('DELETE', `/services/${id}`);
  await eventuallySoon(`no task of ${id} is left on ${side.name}`, async () => {
    const tasks = (await side.api.json('GET', '/tasks')) as readonly unknown[];
    return tasks.length === 0;
  });
}

/**
 * Waits until exactly `count` tasks of a service run and have the desired state `running`.
 *
 * @param nodes - IDs of the nodes whose tasks count. By default, the tasks of all nodes count.
 */
export async function untilRunning(
  side: ControlSide,
  id: string,
  count: number,
  nodes?: ReadonlySet<string>,
): Promise<void> {
  const query = { filters: JSON.stringify({ service: [id], 'desired-state': ['running'] }) };
  await eventuallySoon(`${count} tasks run on ${side.name}`, async () => {
    const tasks = (await side.api.json('GET', '/tasks', { query })) as readonly SideTask[];
    const running = tasks.filter(
      ({ Status, NodeID = '' }) => Status.State === 'running' && (nodes?.has(NodeID) ?? true),
    );
    return running.length === count;
  });
}

/** Returns a map from host name to node ID. */
export async function nodeIds({ api }: ControlSide): Promise<ReadonlyMap<string, string>> {
  const nodes = (await api.json('GET', '/nodes')) as readonly SideNode[];
  return new Map(nodes.map(({ ID, Description }) => [Description.Hostname, ID]));
}

/** Waits until all nodes are ready. */
export async function untilReady(side: ControlSide): Promise<void> {
  await eventuallySoon(`all nodes of ${side.name} are ready`, async () => {
    const nodes = (await side.api.json('GET', '/nodes')) as readonly SideNode[];
    const ready = nodes.filter(({ Status }) => Status.State === 'ready');
    return ready.length === side.hosts.length && nodes.length === side.hosts.length;
  });
}

/**
 * Wrapper programs that the lab needs to start an engine. A real host does not run them, so their
 * memory does not count.
 */
const STARTERS: ReadonlySet<string> = new Set(['unshare', 'docker-init', 'sleep', 'nsenter']);

/**
 * Sums the resident memory of all processes in a host's namespace, in MB of 1,000,000 bytes
 * (proc_pid_status(5)). A shared page counts once for every process that maps it, even if other
 * hosts share the page.
 */
export function residentMegabytes({ lab }: ControlSide, host: LabHost): number {
  const statuses = lab.pids(host).map((pid) => readFileSync(`/proc/${pid}/status`, 'utf8'));
  const kibibytes = statuses.map((status) =>
    STARTERS.has(/^Name:\s+(.*)$/m.exec(status)?.[1] ?? '')
      ? 0
      : Number(/^VmRSS:\s+(\d+) kB/m.exec(status)?.[1]),
  );
  return (kibibytes.reduce((sum, value) => sum + value, 0) * 1_024) / 1e6;
}

async function eventuallySoon(what: string, holds: () => Promise<boolean>): Promise<void> {
  await eventually(what, async () => ((await holds()) ? true : undefined), WAIT_MS);
}
