/** Dry run of a stack's deployment on the manager, with the refusals as errors of Compose files. */

import { type AgentClient, isNotFound, isTooLarge } from '../../../cli/common/agent-client.ts';
import type { Content } from '../../../cli/common/docker-types.ts';
import { DRY_RUN_CHANGES_MAX } from '../../../protocol/messages/dry-run-types.ts';
import type { DryRunChange, DryRunRefusal } from '../../../protocol/messages/service-messages.ts';
import { bindReferences } from '../compose/api-objects.ts';
import { type Problem, StackError } from '../compose/stack-error.ts';
import type { StackPlan } from '../compose/stack-plan.ts';
import { NOWHERE } from '../compose/tree.ts';
import type { ObjectIds, StackChange } from './stack-changes.ts';

/** Timeout of a dry run. A busy manager needs a minute for some thousand services. */
const DRY_RUN_TIMEOUT_MS = 600_000;

const TOO_LARGE = 'the stack is too large for one request';

/**
 * Asks the manager whether it would accept all changes of a deployment.
 *
 * @param ids - IDs of the existing objects. The function adds stand-ins for the new objects.
 * @returns the manager's warnings, or the reason if it cannot do the dry run
 * @throws {StackError} if the manager would refuse a change
 */
export async function tryChanges(
  client: AgentClient,
  plan: StackPlan,
  changes: readonly StackChange[],
  ids: ObjectIds,
): Promise<readonly string[] | string> {
  const writes = changes.filter(({ action }) => action !== 'keep');
  if (writes.length === 0) return [];
  const result = await dryRun(
    client,
    writes.map((change, index) => requestOf(change, index, ids)),
  );
  if (typeof result === 'string') return result;
  const problems = result.refusals.flatMap((refusal) => {
    const change = writes[refusal.Change];
    return change === undefined ? [] : [problemOf(plan, change, refusal)];
  });
  if (problems.length > 0) throw new StackError(problems);
  return result.warnings;
}

/** Finds the last of `secrets` that has `Data`. The API never returns it, but a dry run compares it. */
export async function findSecretWith(
  client: AgentClient,
  secrets: readonly Content[],
  Data: string,
): Promise<Content | undefined | 'unknown'> {
  for (const secret of secrets.toReversed()) {
    const { ID = '', Spec } = secret;
    const change = { Action: 'update', Kind: 'secret', ID, Spec: { ...Spec, Data } } as const;
    const result = await dryRun(client, [change]);
    if (typeof result === 'string') return 'unknown';
    if (result.refusals.length === 0) return secret;
  }
  return undefined;
}

/** Returns the manager's answer, or the reason why it cannot do a dry run. */
async function dryRun(
  client: AgentClient,
  Changes: readonly DryRunChange[],
): Promise<{ refusals: readonly DryRunRefusal[]; warnings: readonly string[] } | string> {
  if (Changes.length > DRY_RUN_CHANGES_MAX) return TOO_LARGE;
  try {
    const sent = { body: { Changes }, timeoutMs: DRY_RUN_TIMEOUT_MS };
    const { Refusals = [], Warnings = [] } = await client.call('POST /weft/dry-run', sent);
    return { refusals: Refusals as readonly DryRunRefusal[], warnings: Warnings };
  } catch (error) {
    if (isNotFound(error)) return 'the leader runs an older version of weft';
    if (isTooLarge(error)) return TOO_LARGE;
    throw error;
  }
}

function requestOf(change: StackChange, index: number, ids: ObjectIds): DryRunChange {
  const Kind = change.kind;
  if (change.action === 'remove') return { Action: 'remove', Kind, ID: change.existing.ID ?? '' };
  const hasNames = change.kind === 'service' && change.action !== 'release';
  const Spec = hasNames ? bindReferences(change.spec, ids) : change.spec;
  if (change.action !== 'create') {
    return { Action: 'update', Kind, ID: change.existing.ID ?? '', Spec };
  }
  const ID = `weft-dry-run:${index}`;
  if (change.kind !== 'service') ids[`${change.kind}s`].set(change.spec.Name, ID);
  return { Action: 'create', Kind, ID, Spec };
}

function problemOf(plan: StackPlan, change: StackChange, refusal: DryRunRefusal): Problem {
  const { Message, Field } = refusal;
  if (change.action === 'remove') {
    const message = `Cannot remove service ${change.existing.Spec?.Name}: ${Message}`;
    return { place: NOWHERE, path: [], message };
  }
  return { ...plan.locate(change.kind, change.spec.Name, Field), message: Message };
}
