import { TemplateError } from '../../core/go-template/syntax.ts';
import {
  isLocalDriver,
  isNamedVolume,
  type NamedVolume,
  VOLUME_NAME_MAX,
} from '../../protocol/docker/named-volumes.ts';
import {
  UNKNOWN_TIME,
  type VolumeFault,
  type VolumeReport,
  volumeFault,
} from '../../protocol/messages/volume-reports.ts';
import {
  DELETED_VOLUMES_LABEL,
  LOCAL_VOLUMES_LABEL,
} from '../../protocol/options/cluster-labels.ts';
import { keepsVolumes } from '../../protocol/options/volume-labels.ts';
import { TemplateExpander } from '../spec/template-expander.ts';
import type { StateView } from '../state/cluster-state.ts';
import { type Index, indexOf } from '../state/record-indexes.ts';
import { CLUSTER_KEY, nameKey } from '../state/record-keys.ts';
import type { ClusterRecord, NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isNodeBound } from '../state/task-states.ts';
import type { VolumeClaim, VolumeCopy } from '../state/volume-records.ts';
import { isShuttingDown } from './node-shutdown.ts';

/** Maximum number of template steps for the names of one task's volumes. */
const NAME_STEPS_MAX = 5_000;
/** Values of a node in the names of a slot's volumes, so that a name is the same on all nodes. */
const ANY_NODE = {
  id: '{{.Node.ID}}',
  hostname: '{{.Node.Hostname}}',
  architecture: '{{.Node.Platform.Architecture}}',
  os: '{{.Node.Platform.OS}}',
};

/** Index of the volumes by the names of the services that claim them. */
export const VOLUMES_BY_CLAIMANT: Index<'volumes'> = indexOf('volumes', ({ copies }) =>
  copies.flatMap(({ claims }) => claims.map(({ service }) => service)),
);
export const TASKS_BY_VOLUME: Index<'tasks'> = indexOf('tasks', (task) =>
  volumesOf(task).map(({ name }) => name),
);

export interface TaskVolume {
  readonly name: string;
  readonly target: string;
  /** True if the data is on the node's disk, as far as the spec and the node's report tell. */
  readonly isLocal: boolean;
  readonly isReadOnly: boolean;
}

/** Cache of the volumes of each immutable task record, which every pass reads. */
const VOLUMES = new WeakMap<TaskRecord, readonly TaskVolume[]>();

/** Lists a task's named volumes. Omits names with the task's ID, which no other task mounts. */
export function volumesOf(task: TaskRecord): readonly TaskVolume[] {
  const { Mounts } = task.spec.ContainerSpec;
  if (Mounts === undefined) return [];
  const volumes = VOLUMES.get(task) ?? fillNames(task, Mounts.filter(isNamedVolume));
  VOLUMES.set(task, volumes);
  return volumes;
}

function fillNames(task: TaskRecord, mounts: readonly NamedVolume[]): TaskVolume[] {
  // The two IDs differ in every character, and so does each part that a template takes of them.
  const [one, other] = ['0', 'z'].map((digit) => nameFiller(task, digit.repeat(task.id.length)));
  const node = { nodeId: task.nodeId ?? '', hostname: task.templates?.node.hostname ?? '' };
  return mounts.flatMap(({ Source, Target = '', VolumeOptions, ReadOnly }) => {
    const name = one?.(Source);
    if (!name || name !== other?.(Source) || name.length > VOLUME_NAME_MAX) return [];
    const isRemote = task.status.remoteVolumes?.includes(nameOnNode(name, node)) === true;
    const isLocal = !isRemote && isLocalDriver(VolumeOptions?.DriverConfig);
    return { name, target: Target, isLocal, isReadOnly: ReadOnly === true };
  });
}

/** Returns a renderer of names. It returns undefined if a template fails. */
function nameFiller(task: TaskRecord, id: string): (source: string) => string | undefined {
  const slot = String(task.slot || ANY_NODE.id);
  const context = {
    service: { id: task.serviceId, name: task.serviceName, labels: task.serviceLabels },
    node: ANY_NODE,
    task: { id, name: `${task.serviceName}.${slot}.${id}`, slot },
  };
  const expander = new TemplateExpander(context, NAME_STEPS_MAX);
  return (source) => {
    try {
      return expander.field(source);
    } catch (error) {
      if (error instanceof TemplateError) return undefined;
      throw error;
    }
  };
}

/** Returns the name that a volume has on a node's engine. */
export function nameOnNode(
  name: string,
  node: Pick<VolumeCopy, 'nodeId' | 'hostname' | 'name'>,
): string {
  return (
    node.name ??
    name.split(ANY_NODE.id).join(node.nodeId).split(ANY_NODE.hostname).join(node.hostname)
  );
}

/** Returns the time of creation that a copy must have, or undefined if it holds no slot's data. */
export function expectedTimeOf(copy: VolumeCopy): number | undefined {
  const hasData = !copy.isAccepted && copy.claims.some(({ firstTaskId }) => !firstTaskId);
  return hasData ? (copy.createdAtMs ?? UNKNOWN_TIME) : undefined;
}

export function reportedVolume(
  view: StateView,
  name: string,
  nodeId: string,
): VolumeReport['named'][number] | undefined {
  return view.find('disks', nodeId)?.named.find(({ id }) => id === name);
}

/** Compares a copy with its node's last report. A volume that the report omits has no known fault. */
export function faultOf(view: StateView, name: string, copy: VolumeCopy): VolumeFault | undefined {
  const found = reportedVolume(view, name, copy.nodeId);
  return found && volumeFault(expectedTimeOf(copy), found.createdAtMs);
}

/**
 * Marks the intact copies that a removed service was the last to claim. The mere absence of a
 * service proves nothing, because a restore may have forgotten it.
 */
export function abandonVolumes(draft: Draft, { spec }: ServiceRecord): void {
  for (const volume of [...draft.select(VOLUMES_BY_CLAIMANT, spec.Name ?? '')]) {
    const isLeft = (copy: VolumeCopy): boolean =>
      copy.claims.some(({ service }) => service === spec.Name) &&
      copy.claims.every(({ service }) => draft.get(nameKey('services', service)) === undefined) &&
      faultOf(draft, volume.id, copy) === undefined;
    if (!volume.copies.some(isLeft)) continue;
    const copies = volume.copies.map(
      (copy): VolumeCopy => (isLeft(copy) ? { ...copy, isAbandoned: true } : copy),
    );
    draft.save('volumes', { ...volume, copies });
  }
}

/** Lists the mounts that tie the tasks of a service to their nodes. */
export function boundMountsOf({ spec }: ServiceRecord): NamedVolume[] {
  const { Mounts = [] } = spec.TaskTemplate.ContainerSpec;
  if (!keepsVolumes(spec.Labels)) return [];
  return Mounts.filter(isNamedVolume).filter(
    ({ Source, VolumeOptions }) =>
      isLocalDriver(VolumeOptions?.DriverConfig) && !/\.Task\.(?:ID|Name)\b/.test(Source),
  );
}

/** Returns the claim that a task makes on its volumes. */
export function claimOf(task: TaskRecord): VolumeClaim {
  return { service: task.serviceName, ...(!isNodeBound(task) && { slot: task.slot }) };
}

export function isSameSlot(a: VolumeClaim, b: VolumeClaim): boolean {
  return a.service === b.service && a.slot === b.slot;
}

/** Checks whether tasks wait for the nodes of their volumes, instead of moving without the data. */
export function waitsForVolumes(cluster: ClusterRecord | undefined): boolean {
  const setting = cluster?.labels?.[LOCAL_VOLUMES_LABEL];
  return setting === 'wait' || (setting !== 'move' && cluster?.waitsForVolumes === true);
}

/** Checks whether tasks must wait for a release if a copy is missing or replaced. */
export function isGuarded(view: StateView, { isAbandoned }: VolumeCopy): boolean {
  const cluster = view.get(CLUSTER_KEY);
  const accepts = cluster?.labels?.[DELETED_VOLUMES_LABEL] === 'accept';
  return !isAbandoned && !accepts && waitsForVolumes(cluster);
}

/** Returns the reason why a node takes no task, if there is one. */
export function unavailabilityOf(node: NodeRecord | undefined): string | undefined {
  if (node === undefined) return 'removed';
  if (node.state !== 'ready') return node.state === 'down' ? 'down' : 'not ready';
  if (isShuttingDown(node)) return 'shutting down';
  if (node.availability === 'active') return undefined;
  return node.availability === 'drain' ? 'drained' : 'paused';
}
