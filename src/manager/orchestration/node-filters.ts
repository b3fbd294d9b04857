import { countOf } from '../../core/phrases.ts';
import { meetsPlacement } from '../../protocol/constraints.ts';
import type { Placement } from '../../protocol/docker/service-spec.ts';
import { noSuitableNode } from '../../protocol/docker/task-errors.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { isIsolated, isProtected } from '../objects/access-limits.ts';
import { hasHostConfig } from '../objects/granted-options.ts';
import { hasFeature } from '../objects/node-features.ts';
import { isUnreachable } from '../objects/node-reach.ts';
import { availabilityOf } from '../objects/node-shutdown.ts';
import { portName } from '../objects/port-allocation.ts';
import { conditionsAgainst } from '../objects/sick-nodes.ts';
import { hasRuntime } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { TaskRecord, TaskStatus } from '../state/records.ts';
import type { Candidate } from './candidates.ts';
import { describeDevices, hasDevices } from './device-placement.ts';
import { claimGeneric } from './generic-resources.ts';

/** One requirement that a node must meet to run a task. */
interface NodeFilter {
  /** Selects the tasks that have this requirement. Without the function, all tasks have it. */
  readonly appliesTo?: (task: TaskRecord, view: StateView) => boolean;
  readonly fits: (candidate: Candidate, task: TaskRecord) => boolean;
  /** Explains the rejection in swarmkit's wording. `nodes` is text such as `2 nodes`. */
  readonly explain: (nodes: string, task: TaskRecord) => string;
}

const RUNTIME_FILTER: NodeFilter = {
  // An engine that is only away is a condition, which has its own filter.
  fits: ({ node }, task) =>
    hasRuntime(node, runtimeOf(task.serviceLabels)) ||
    conditionsAgainst(node, task).some(({ kind }) => kind === 'engine'),
  explain: (nodes, task) => `runtime "${runtimeOf(task.serviceLabels)}" not available on ${nodes}`,
};

/** Scheduling filters, in evaluation order (swarmkit `scheduler/pipeline.go`). */
const FILTERS: readonly NodeFilter[] = [
  {
    fits: ({ node }) =>
      node.state === 'ready' && availabilityOf(node) === 'active' && node.isAddressMissing !== true,
    explain: (nodes) => `${nodes} not available for new tasks`,
  },
  {
    fits: ({ node }) => !isUnreachable(node),
    explain: (nodes) => `${nodes} not reachable by other nodes`,
  },
  RUNTIME_FILTER,
  { fits: hasResources, explain: (nodes) => `insufficient resources on ${nodes}` },
  {
    fits: ({ node }, task) => meetsPlacement(node, task.spec.Placement),
    explain: (nodes) => `scheduling constraints not satisfied on ${nodes}`,
  },
  {
    appliesTo: hasHostConfig,
    fits: ({ node }) => hasFeature(node.description, 'host-options'),
    explain: (nodes) => `weft is too old for host options or networks on ${nodes}`,
  },
  {
    appliesTo: hasHostConfig,
    fits: ({ node }, task) => hasDevices(node, task),
    explain: (nodes, task) => `missing ${describeDevices(task)} on ${nodes}`,
  },
  {
    appliesTo: (task, view) => isProtected(view, task),
    fits: ({ node }) => hasFeature(node.description, 'traffic-rules'),
    explain: (nodes) => `weft is too old for traffic rules or restricted ports on ${nodes}`,
  },
  {
    appliesTo: (task, view) => isIsolated(view, task),
    fits: ({ node }) => hasFeature(node.description, 'http-routes'),
    explain: (nodes) => `weft is too old for HTTP routes on ${nodes}`,
  },
  {
    appliesTo: ({ isOneOff }) => isOneOff === true,
    fits: ({ node }) => hasFeature(node.description, 'one-off-tasks'),
    explain: (nodes) => `weft is too old for service run on ${nodes}`,
  },
  { fits: hasPlatform, explain: (nodes) => `unsupported platform on ${nodes}` },
  {
    fits: ({ hostPorts }, task) => !task.hostPorts.some((port) => hostPorts.has(portName(port))),
    explain: (nodes) => `host-mode port already in use on ${nodes}`,
  },
  {
    fits: ({ node }, task) => conditionsAgainst(node, task).length === 0,
    explain: (nodes) => `engine or disk at fault on ${nodes}`,
  },
  { fits: hasRoomForReplica, explain: () => 'max replicas per node limit exceed' },
];

function hasResources(candidate: Candidate, { spec }: TaskRecord): boolean {
  const reservations = spec.Resources?.Reservations;
  if (reservations === undefined) return true;
  const { NanoCPUs = 0, MemoryBytes = 0, GenericResources = [] } = reservations;
  // Check only what the task reserves: an overcommitted node has negative free resources.
  if (NanoCPUs > 0 && NanoCPUs > candidate.nanoCpus) return false;
  if (MemoryBytes > 0 && MemoryBytes > candidate.memoryBytes) return false;
  return claimGeneric(candidate.generic, GenericResources) !== undefined;
}

function hasPlatform({ node }: Candidate, { spec }: TaskRecord): boolean {
  const platforms = spec.Placement?.Platforms ?? [];
  const { os, architecture } = node.description.platform;
  return platforms.length === 0 || platforms.some((wanted) => isPlatform(wanted, os, architecture));
}

type Platform = NonNullable<Placement['Platforms']>[number];

function isPlatform({ OS = '', Architecture = '' }: Platform, os: string, arch: string): boolean {
  const isArchitecture = Architecture === '' || nameOf(Architecture) === nameOf(arch);
  return isArchitecture && (OS === '' || OS === os);
}

/** Normalizes an architecture to Docker's name: `x86_64` to `amd64`, and `aarch64` to `arm64`. */
function nameOf(architecture: string): string {
  if (architecture === 'x86_64') return 'amd64';
  return architecture === 'aarch64' ? 'arm64' : architecture;
}

function hasRoomForReplica({ tasksByService }: Candidate, task: TaskRecord): boolean {
  const replicasMax = task.spec.Placement?.MaxReplicas ?? 0; // 0 means unlimited replicas per node.
  return replicasMax === 0 || (tasksByService.get(task.serviceId) ?? 0) < replicasMax;
}

/** Runs the scheduling filters for one task, and counts the nodes that each filter rejects. */
export class Refusals {
  readonly #task: TaskRecord;
  readonly #filters: readonly NodeFilter[];
  readonly #counts: number[];

  constructor(view: StateView, task: TaskRecord) {
    this.#task = task;
    this.#filters = FILTERS.filter(({ appliesTo }) => appliesTo?.(task, view) ?? true);
    this.#counts = this.#filters.map(() => 0);
  }

  /** Checks a node, and counts a rejection under the first filter that fails. */
  accepts(candidate: Candidate): boolean {
    const at = this.#filters.findIndex((filter) => !filter.fits(candidate, this.#task));
    if (at < 0) return true;
    this.#counts[at] = (this.#counts[at] ?? 0) + 1;
    return false;
  }

  /** Returns `no suitable node (…)`, with the most common reason first. */
  explain(): Pick<TaskStatus, 'lacksEngine'> & { readonly err: string } {
    const [first, second] = this.#filters.filter((_, at) => this.#counts[at] !== 0);
    const isOnlyRuntime = first === RUNTIME_FILTER && second === undefined;
    const lacksEngine = isOnlyRuntime && runtimeOf(this.#task.serviceLabels) === 'docker';
    return { err: noSuitableNode(this.reasons()), ...(lacksEngine && { lacksEngine }) };
  }

  /** Lists the reasons of the rejections. `place` replaces the number of nodes in each. */
  reasons(place?: string): string {
    return this.#filters
      .map((filter, at) => ({ filter, nodes: this.#counts[at] ?? 0 }))
      .filter(({ nodes }) => nodes > 0)
      .sort((a, b) => b.nodes - a.nodes)
      .map(({ filter, nodes }) => filter.explain(place ?? countOf(nodes, 'node'), this.#task))
      .join('; ');
  }
}
