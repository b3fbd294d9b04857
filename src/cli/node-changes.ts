import { HttpError } from '../io/http-client.ts';
import type { AgentClient } from './agent-client.ts';
import type { Node, NodeSpec } from './api-types.ts';
import { refused } from './cli-error.ts';
import { changeSpec } from './version-conflicts.ts';

/** Changes the spec of a node, and keeps concurrent changes of other fields. */
export async function changeNode(
  client: AgentClient,
  node: Node,
  change: (spec: NodeSpec) => NodeSpec,
): Promise<void> {
  await changeSpec(node, {
    read: () => client.node(node.ID ?? ''),
    apply: (current) => change(current.Spec ?? {}),
    write: (current, spec) => client.updateNode(current, spec),
  });
}

/**
 * Finds the node that is to get `role`. A replaced host is listed twice under one name.
 * A demotion then means the manager that is down, and a promotion means the worker that is ready.
 *
 * @throws {HttpError} if the reference fits no node, or stays ambiguous
 */
export async function findNodeForRole(
  client: AgentClient,
  reference: string,
  role: 'manager' | 'worker',
): Promise<Node> {
  try {
    return await client.node(reference);
  } catch (error) {
    if (!hasWords(error, ' is ambiguous (')) throw error;
    const named = (await client.nodes()).filter((node) => node.Description?.Hostname === reference);
    const changeable = named.filter((node) => node.Spec?.Role !== role);
    // Any node will do if all have the role: the command changes nothing.
    if (changeable.length === 0 && named[0] !== undefined) return named[0];
    const state = role === 'manager' ? 'ready' : 'down';
    const [only, other] = changeable.filter((node) => node.Status?.State === state);
    if (only === undefined || other !== undefined) throw error;
    return only;
  }
}

/** Rewords Docker's refusal to remove a node, with the given name and the next step. */
export function explainRemoval(error: unknown, name: string): unknown {
  const wait = 'if its host is lost, wait until "weft node ls" shows Down';
  const force = `weft node rm --force ${name}`;
  const refusal = (reason: string, command: string): Error =>
    refused(`Cannot remove node ${name}: ${reason}; ${wait}, or use "${command}"`, {
      cause: error,
    });
  if (hasWords(error, "is not down and can't be removed")) return refusal('it is not down', force);
  if (!hasWords(error, 'must be demoted to worker before removal')) return error;
  return refusal('it is a manager and is not down', `weft node demote ${name} && ${force}`);
}

/** Recognises a refusal by Docker's words: the API has no codes. */
function hasWords(error: unknown, words: string): boolean {
  return error instanceof HttpError && error.message.includes(words);
}
