import { ingressPortsOf } from '../../protocol/ingress-ports.ts';
import type {
  AssignmentSet,
  PortAssignment,
  RevisionReport,
} from '../../protocol/session-protocol.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';

type Assignments = Pick<AssignmentSet, 'rulesRevision' | 'services' | 'tasks'>;

export interface AppliedRevisionDeps {
  readonly file: Pick<AssignmentCache, 'problem'>;
  readonly ports: { readonly hasFailed: boolean };
  /** Waits until the features have applied the current assignments. Resolves in the order of calls. */
  readonly featuresApplied: () => Promise<unknown>;
  /** Called when the leader awaits a report. */
  readonly onApplied: () => void;
}

/**
 * This node's confirmation of its assignments. They are applied once the disk, the packet threads,
 * nftables and the features have them. The packet threads also clear the fast path.
 */
export class AppliedRevision {
  readonly #deps: AppliedRevisionDeps;
  /** Assignments whose steps were all tried. Undefined while the node applies newer ones. */
  #tried: { readonly revision: number; readonly ports: readonly PortAssignment[] } | undefined;
  /** Result of those steps, without the features. */
  #result: RevisionReport = { revision: 0 };
  #featuresRevision = 0;
  /** Ports of the last successful update of nftables. */
  #published: readonly PortAssignment[] = [];

  constructor(deps: AppliedRevisionDeps) {
    this.#deps = deps;
  }

  /** Runs the `steps` that save and apply assignments. Does not wait for the features. */
  async apply(assignments: Assignments, steps: () => Promise<void>): Promise<void> {
    const revision = assignments.rulesRevision ?? 0;
    this.#tried = undefined;
    await steps();
    this.#tried = { revision, ports: portsOf(assignments) };
    this.#assess(); // The next assignments may begin before the report is sent.
    void this.#deps.featuresApplied().then(() => {
      if (revision === this.#featuresRevision) return;
      this.#featuresRevision = revision;
      this.#deps.onApplied();
    });
  }

  /** Failed steps are retried, so a later call may confirm more. */
  report(): RevisionReport {
    this.#assess();
    const revision = this.#featuresRevision;
    if (revision >= this.#result.revision) return this.#result;
    return { revision, fault: 'it is still applying the change; see its "weft status"' };
  }

  #assess(): void {
    if (this.#tried === undefined) return;
    const { revision, ports } = this.#tried;
    const { problem } = this.#deps.file;
    const { hasFailed } = this.#deps.ports;
    if (!hasFailed) this.#published = ports;
    const failed = { revision: this.#result.revision, failedRevision: revision };
    if (problem !== undefined) {
      this.#result = { ...failed, fault: `it cannot save them. ${problem}` };
    } else if (hasFailed && ports.length + this.#published.length > 0) {
      const fault = 'it cannot update its published ports; see its log';
      // A port that stays shut exposes nothing, and must not hold back the rules.
      this.#result = { ...failed, fault, ...(opensOnly(this.#published, ports) && { revision }) };
    } else this.#result = { revision };
  }
}

function portsOf({ services, tasks }: Assignments): PortAssignment[] {
  return [...services.flatMap(ingressPortsOf), ...tasks.flatMap((one) => one.hostPorts ?? [])];
}

function opensOnly(before: readonly PortAssignment[], after: readonly PortAssignment[]): boolean {
  const names = (ports: readonly PortAssignment[]): Set<string> =>
    new Set(ports.map(({ publishedPort, protocol }) => `${publishedPort}/${protocol}`));
  const isRestricted = after.some(({ restriction }) => restriction !== undefined);
  return !isRestricted && names(before).isSubsetOf(names(after));
}
