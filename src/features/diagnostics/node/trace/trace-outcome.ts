// Orders the reports of the nodes, and explains what happened to a traced packet.
import type { Trace, TraceStep } from '../../../../protocol/messages/trace-messages.ts';
import { CLOSED_PACKETS } from './trace-frame.ts';

type Step = Omit<TraceStep, 'node'>;

/** Causes of the drop reasons that a traced packet commonly meets. */
const CAUSES: Readonly<Record<string, string>> = {
  'no-backend': 'the service has no healthy task',
  'no-route': 'no task or service on this network has the address',
  'unknown-destination': 'no task on this network has the address',
  'not-local': 'the task is no longer on that node',
  'port-down': "the task's interface is down",
};

/**
 * Merges the steps of all nodes in causal order, which needs no common clock. Omits the steps after
 * the reply, such as the reset by which the source's kernel ends the connection.
 *
 * @param origin - Steps of the source's node.
 * @param others - Steps of the other nodes.
 */
export function orderSteps(
  origin: readonly TraceStep[],
  others: readonly (readonly TraceStep[])[],
): TraceStep[] {
  const own = untilReply(origin);
  const crossing = own.findIndex(({ action, side }) => action === 'sent' && side === 'node');
  if (crossing < 0) return own;
  const remote = others.flatMap(untilReply);
  return [...own.slice(0, crossing + 1), ...remote, ...own.slice(crossing + 1)];
}

/** Checks whether a node's steps include a drop, or a reply that has gone back to its caller. */
export function isComplete(steps: readonly Step[]): boolean {
  return steps.some((step) => step.action === 'dropped' || isReply(step, steps));
}

/** Explains the ordered steps of a trace. `silent` names the nodes that could not report. */
export function outcomeOf(
  steps: readonly TraceStep[],
  silent: readonly string[],
): Pick<Trace, 'outcome' | 'summary'> {
  const [first] = steps;
  const last = steps.at(-1);
  if (first === undefined || last === undefined) {
    return { outcome: 'lost', summary: "The source's node did not see the packet." };
  }
  const drop = steps.find(({ action }) => action === 'dropped');
  if (drop?.rule !== undefined) {
    const summary = `Node ${drop.node} refused the ${drop.packet} by the rule "${drop.rule}".`;
    return { outcome: 'refused', summary };
  }
  if (drop !== undefined) {
    const reason = drop.reason ?? '';
    const cause = Object.hasOwn(CAUSES, reason) ? `${CAUSES[reason]} (${reason})` : reason;
    return {
      outcome: 'dropped',
      summary: `Node ${drop.node} dropped the ${drop.packet}: ${cause}.`,
    };
  }
  const receiver = steps.find(
    (step) => isDelivery(step) && step.packet === first.packet && !isReply(step, steps),
  );
  const tries = countSyns(steps, 'sent');
  if (isDelivery(last) && last !== receiver && last.packet !== 'SYN') {
    const remote = steps.find(({ action, side }) => action === 'sent' && side === 'node');
    if (receiver === undefined && remote === undefined && last.packet === 'RST') {
      const summary = `Node ${first.node} answered with RST: ${CAUSES['no-backend']} (no-backend).`;
      return { outcome: 'dropped', summary };
    }
    const answerer =
      receiver?.name ?? (remote ? `A task on node ${remote.name}` : `Node ${first.node}`);
    return answerOf(tries > 1 ? `The last of ${tries} tried tasks` : answerer, last);
  }
  if (countSyns(steps, 'received') > Math.max(1, tries)) {
    const summary = `Node ${first.node} holds the SYN, because no task accepts it yet.`;
    return { outcome: 'unanswered', summary };
  }
  if (last.side === 'node' && last.action === 'sent') {
    const fate = silent.includes(last.name) ? 'which cannot report' : 'where it did not arrive';
    const summary = `Node ${last.node} sent the ${last.packet} to node ${last.name}, ${fate}. Run "weft doctor".`;
    return { outcome: 'lost', summary };
  }
  if (last === receiver) {
    return {
      outcome: 'unanswered',
      summary: `${last.name} received the ${last.packet}, and sent no reply.`,
    };
  }
  const summary = `Node ${last.node} received the ${last.packet}, but did not forward it. See the drops in its "weft status".`;
  return { outcome: 'dropped', summary };
}

/** Counts the SYNs on the source's node, which repeats a refused or held SYN. */
function countSyns(steps: readonly TraceStep[], action: TraceStep['action']): number {
  const node = steps[0]?.node;
  return steps.filter(
    (step) => step.node === node && step.action === action && step.packet === 'SYN',
  ).length;
}

function answerOf(answerer: string, reply: TraceStep): Pick<Trace, 'outcome' | 'summary'> {
  if (CLOSED_PACKETS.includes(reply.packet)) {
    const summary = `${answerer} answered with ${reply.packet}: nothing listens on the port.`;
    return { outcome: 'closed', summary };
  }
  const summary = `${answerer} answered with ${reply.packet} after ${reply.elapsedUs} µs.`;
  return { outcome: reply.packet.startsWith('ICMP error') ? 'closed' : 'answered', summary };
}

function untilReply(steps: readonly TraceStep[]): TraceStep[] {
  const reply = steps.findIndex((step) => isReply(step, steps));
  return reply < 0 ? [...steps] : steps.slice(0, reply + 1);
}

/** Checks whether a step returns a packet to the sender of the first packet in `steps`. */
function isReply(step: Step, [first]: readonly Step[]): boolean {
  if (step.action !== 'sent' || first === undefined) return false;
  // The source of an ICMP error has no port. A task that calls itself gets its own packet first.
  const isToSender =
    first.from === step.to ||
    CLOSED_PACKETS.includes(step.packet) ||
    step.packet.startsWith('ICMP error');
  return isToSender && step.side === first.side && step.name === first.name;
}

function isDelivery({ action, side }: TraceStep): boolean {
  return action === 'sent' && side === 'task';
}
