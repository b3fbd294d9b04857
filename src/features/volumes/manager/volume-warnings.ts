import { boundMountsOf } from '../../../manager/objects/task-volumes.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import { meetsPlacement } from '../../../protocol/constraints.ts';
import { imageVolumeWarning, isMounted } from '../../../protocol/docker/named-volumes.ts';
import { isGlobal, isJob } from '../../../protocol/docker/service-spec.ts';
import { POLICY_WARNING, readPolicies } from '../../../protocol/options/service-policies.ts';
import { keepsVolumes } from '../../../protocol/options/volume-labels.ts';
import { releaseCommandOf } from '../../../protocol/volume-advice.ts';
import { listVolumes, volumesOfService } from './volume-list.ts';

export function volumeWarnings(view: StateView, service: ServiceRecord): string[] {
  return [...bindingWarnings(view, service), ...imageWarnings(view, service)];
}

/** Warns about each `VOLUME` without a mount that a node has found in the service's image. */
function imageWarnings(view: StateView, { spec }: ServiceRecord): string[] {
  const { Image, Mounts = [] } = spec.TaskTemplate.ContainerSpec;
  if (!keepsVolumes(spec.Labels)) return [];
  const paths = [...view.all('disks')]
    .flatMap(({ images }) => images)
    .filter(({ image, path }) => image === Image && !isMounted(Mounts, path))
    .map(({ path }) => path);
  return [...new Set(paths)].map((path) => imageVolumeWarning(spec.Name ?? '', path));
}

/** Warns about two writers on a volume, and about constraints that exclude a volume's node. */
function bindingWarnings(view: StateView, service: ServiceRecord): string[] {
  const mounts = boundMountsOf(service);
  if (mounts.length === 0) return [];
  const { spec } = service;
  const written = mounts.find(({ ReadOnly }) => ReadOnly !== true);
  const overlap = overlapOf(service);
  const warnings = isGlobal(spec) ? [] : constraintWarnings(view, service);
  if (written !== undefined && overlap !== undefined) {
    warnings.push(
      `${overlap} runs two tasks of service ${spec.Name} on volume ${written.Source} at once, which can corrupt a database: use stop-first and no canary if only one task may write`,
    );
  }
  return warnings.map((text) => POLICY_WARNING + text);
}

function overlapOf({ spec }: ServiceRecord): string | undefined {
  if (isJob(spec)) return undefined;
  if (readPolicies(spec.Labels).canaryShare !== undefined) return 'a canary';
  const orders = [spec.UpdateConfig?.Order, spec.RollbackConfig?.Order];
  return orders.includes('start-first') ? 'the order start-first' : undefined;
}

function constraintWarnings(view: StateView, service: ServiceRecord): string[] {
  const { Name = '', TaskTemplate } = service.spec;
  if (!TaskTemplate.Placement?.Constraints?.length) return [];
  const all = listVolumes(view);
  return volumesOfService(all, Name).flatMap((entry) => {
    const { Name: volume, Node, Binding } = entry;
    const node = view.find('nodes', Node.ID);
    const isUsed = boundMountsOf(service).some(
      ({ Source }) => Source === volume || Source.includes('{{'),
    );
    const isExcluded = node !== undefined && !meetsPlacement(node, TaskTemplate.Placement);
    if (Binding === 'none' || !isUsed || !isExcluded) return [];
    const outcome =
      Binding === 'wait'
        ? `waits until "${releaseCommandOf(entry, all)}"`
        : 'moves without the data';
    return `the constraints of service ${Name} exclude node ${Node.Hostname}, which has its volume ${volume}: the task ${outcome}`;
  });
}
