import { describeOffset, shortDuration } from '../../core/durations.ts';
import { conditionWarning } from '../../protocol/node-conditions.ts';
import { graceTimesOf } from '../../protocol/options/cluster-labels.ts';
import { describeRecovery, type Recovery } from '../../protocol/recovery.ts';
import { clusterOf, membersOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NodeRecord } from '../state/records.ts';
import { findAccessLimit, unknownInterfaces } from './access-limits.ts';
import { managerAddress } from './managers.ts';
import { absenceCauseOf } from './node-absence.ts';
import { hasFeature } from './node-features.ts';
import { reachWarnings } from './node-reach.ts';
import { possibleRivals } from './recover-cluster.ts';
import { clockErrorMs, commonOffsetMs, reportedConditions } from './sick-nodes.ts';
import { supersededCopies, volumeProblems } from './volume-problems.ts';

/** Lists the nodes that need an operator's attention, each with a fix or a cause. */
export function nodeWarnings(view: StateView): readonly string[] {
  const { recovery } = clusterOf(view);
  // A missing node cannot return once another node has taken its address.
  const absent = new Set(possibleRivals(view));
  const commonMs = commonOffsetMs(view.all('nodes'));
  return membersOf(view)
    .flatMap((node) => [
      recovery && absenceWarning(node, recovery, absent.has(managerAddress(node))),
      ...reportedConditions(node).map((one) => conditionWarning(node.description.hostname, one)),
      clockWarning(node, commonMs),
      enforcementWarning(view, node),
    ])
    .concat(
      outageWarning(view),
      cloneWarnings(view),
      reachWarnings(view),
      unknownInterfaces(view),
      volumeProblems(view),
      supersededCopies(view),
    )
    .filter((warning) => warning !== undefined)
    .sort();
}

/** Names each refused host that has the identity of a node. */
export function cloneWarnings(view: StateView): readonly string[] {
  return membersOf(view).flatMap(({ clones = [], description, advertiseAddress }) =>
    clones.map(
      (clone) =>
        `The host ${clone} has the identity of ${description.hostname} at ${advertiseAddress}, and is refused. "weft status" on the refused host shows what to do`,
    ),
  );
}

function absenceWarning(
  node: NodeRecord,
  recovery: Recovery,
  canReturn: boolean,
): string | undefined {
  const { awaited, state } = node;
  if (awaited === undefined || state === 'ready') return undefined;
  const { hostname } = node.description;
  const absence = `has not returned since the cluster was ${describeRecovery(recovery)}`;
  const removal = `If the host is lost: weft node rm --force ${node.id}`;
  if (awaited.role === 'manager' && canReturn) {
    return (
      `Former manager ${hostname} (${managerAddress(node)}) ${absence}. ` +
      `It may manage the earlier cluster until it meets this one: connect its host, or stop its agent. ${removal}`
    );
  }
  const deadline =
    state === 'down' || awaited.untilMs === undefined
      ? ''
      : ` Its tasks are replaced after ${new Date(awaited.untilMs).toISOString()}.`;
  if (!canReturn && deadline === '') return undefined;
  const advice = canReturn
    ? 'Run the command of "weft join-token worker" on it'
    : 'Another node has its address';
  return `Node ${hostname} ${absence}.${deadline} ${advice}. ${removal}`;
}

function outageWarning(view: StateView): string | undefined {
  const held = [...view.all('nodes')].filter((node) => absenceCauseOf(node) === 'outage');
  if (held.length === 0) return undefined;
  const grace = shortDuration(graceTimesOf(clusterOf(view).labels).outageGraceMs);
  return `Most nodes are silent, so the leader or its network may be at fault. Their tasks stay for ${grace}, and are then replaced node by node. If a host is lost: weft node rm --force NODE`;
}

function clockWarning(node: NodeRecord, commonMs: number): string | undefined {
  const errorMs = clockErrorMs(node, commonMs);
  if (errorMs === 0) return undefined;
  const reference = commonMs === 0 ? "the leading manager's" : 'that of most nodes';
  return `The clock of ${node.description.hostname} is ${describeOffset(errorMs)} ${reference}: synchronise the clocks, for example by NTP`;
}

function enforcementWarning(view: StateView, { description }: NodeRecord): string | undefined {
  const limit = hasFeature(description, 'traffic-rules') ? undefined : findAccessLimit(view);
  if (limit === undefined) return undefined;
  return `Node ${description.hostname} runs an older weft, which cannot limit the access to ${limit}. The node runs no protected task and publishes no restricted port: upgrade weft there`;
}
