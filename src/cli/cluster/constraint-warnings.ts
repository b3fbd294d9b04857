import { isDeepStrictEqual } from 'node:util';
import { meetsPlacement } from '../../protocol/constraints.ts';
import { ignoreRefusal } from '../common/agent-client.ts';
import type { Cli } from '../common/command.ts';
import type { Node, NodeSpec } from '../common/docker-types.ts';
import { slotOf } from '../service/task-references.ts';
import { hasEnded } from './drain-progress.ts';
import { leftVolumeWarnings, readVolumesOn } from './node-volumes.ts';

/** Stand-ins for the attributes that no spec changes. */
const FIXED_ATTRIBUTES = {
  id: '',
  advertiseAddress: '0.0.0.0',
  description: { hostname: '', platform: { os: '', architecture: '' } },
};

/**
 * Returns warnings about the tasks whose constraints the role or the labels of `spec` break. Call it
 * before the change, which stops those tasks.
 */
export async function constraintWarnings(cli: Cli, node: Node, spec: NodeSpec): Promise<string> {
  const [before, after] = [attributesOf(node.Spec ?? {}), attributesOf(spec)];
  if (spec.Availability === 'drain' || isDeepStrictEqual(before, after)) return '';
  const client = cli.client();
  const isBroken = (constraint: string): boolean => {
    const placement = { Constraints: [constraint] };
    return meetsPlacement(before, placement) && !meetsPlacement(after, placement);
  };
  const services = (await client.services().catch(ignoreRefusal)) ?? [];
  const excluded = services.flatMap(({ ID, Spec }) => {
    const constraint = Spec?.TaskTemplate?.Placement?.Constraints?.find(isBroken);
    return constraint === undefined ? [] : { id: ID, service: Spec?.Name, constraint };
  });
  if (excluded.length === 0) return '';
  const tasks = (await client.tasks({ node: [node.ID ?? ''] }).catch(ignoreRefusal)) ?? [];
  const live = tasks.filter((task) => task.DesiredState !== 'shutdown' && !hasEnded(task));
  const stopping = excluded.flatMap((one) =>
    live.filter((task) => task.ServiceID === one.id).map((task) => ({ ...one, task })),
  );
  const isPaused = spec.Availability === 'pause';
  const outcome = isPaused ? 'stops when that node is active again' : 'stops there';
  const warnings = stopping.map(
    ({ service, task, constraint }) =>
      `Warning: task ${service}.${slotOf(task)} no longer meets its constraint ${constraint} on ${node.Description?.Hostname}, and ${outcome}\n`,
  );
  const volumes = (isPaused ? [] : await readVolumesOn(cli, node.ID)).map((volume) => ({
    ...volume,
    Users: volume.Users.filter((user) => stopping.some(({ service }) => service === user.Service)),
  }));
  return warnings.join('') + leftVolumeWarnings(volumes);
}

function attributesOf({ Role, Labels }: NodeSpec) {
  return { ...FIXED_ATTRIBUTES, role: Role ?? '', labels: { ...Labels } };
}
