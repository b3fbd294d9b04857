import { ingressPortsOf } from '../../protocol/ingress-ports.ts';
import type { AssignmentSet, RulesReport } from '../../protocol/session-protocol.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';

type Rules = Pick<AssignmentSet, 'rulesRevision' | 'services' | 'tasks'>;

/**
 * Confirmation of this node's traffic rules for the leader. Rules are in force once the disk, the
 * packet threads and nftables have them. The packet threads also clear the fast path.
 */
export class RulesInForce {
  readonly #file: Pick<AssignmentCache, 'problem'>;
  readonly #ports: { readonly hasFailed: boolean };
  /** Assignments that the node has applied. Undefined while it applies newer ones. */
  #applied: Rules | undefined;
  #revision = 0;

  constructor(file: Pick<AssignmentCache, 'problem'>, ports: { readonly hasFailed: boolean }) {
    this.#file = file;
    this.#ports = ports;
  }

  /** Notes that the node begins to save and apply new assignments. */
  begin(): void {
    this.#applied = undefined;
  }

  /** Notes that every step was tried. Returns true if the leader awaits a report. */
  applied(assignments: Rules): boolean {
    const isNew = (assignments.rulesRevision ?? 0) !== this.#revision;
    this.#applied = assignments;
    this.report(); // The next assignments may begin before the report is sent.
    return isNew;
  }

  /** Returns the confirmation. Failed steps are retried, so a later call may confirm more. */
  report(): RulesReport {
    const revision = this.#revision;
    if (this.#applied === undefined) return { revision };
    const { problem } = this.#file;
    if (problem !== undefined) return { revision, fault: `it cannot save them. ${problem}` };
    if (this.#ports.hasFailed && restrictsPorts(this.#applied)) {
      return { revision, fault: 'it cannot update its published ports; see its log' };
    }
    this.#revision = this.#applied.rulesRevision ?? 0;
    return { revision: this.#revision };
  }
}

function restrictsPorts({ services, tasks }: Rules): boolean {
  const ports = [
    ...services.flatMap(ingressPortsOf),
    ...tasks.flatMap((one) => one.hostPorts ?? []),
  ];
  return ports.some(({ restriction }) => restriction !== undefined);
}
