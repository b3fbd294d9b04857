import { nodePortsOf } from '../../protocol/ingress-ports.ts';
import type {
  AssignmentSet,
  PortAssignment,
  RevisionReport,
} from '../../protocol/session-protocol.ts';
import type { FeatureSet } from '../common/feature-set.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';

type Assignments = Pick<AssignmentSet, 'rulesRevision' | 'services' | 'tasks'>;

/** Published ports, by their place, numbers and protocol. */
type Ports = ReadonlyMap<string, PortAssignment>;

const NO_PORTS: Ports = new Map();

export interface AppliedRevisionDeps {
  readonly file: Pick<AssignmentCache, 'problem' | 'current'>;
  readonly ports: { readonly hasFailed: boolean };
  readonly features: Pick<FeatureSet, 'applied' | 'applyFault'>;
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
  #tried: Assignments | undefined;
  /** Result of those steps, without the features. */
  #result: RevisionReport = { revision: 0 };
  #featuresRevision = 0;
  /** Assignments of the last successful update of nftables, which may be an earlier agent's. */
  #published: Assignments | undefined;

  constructor(deps: AppliedRevisionDeps) {
    this.#deps = deps;
  }

  /** Runs the `steps` that save and apply assignments. Does not wait for the features. */
  async apply(assignments: Assignments, steps: () => Promise<void>): Promise<void> {
    const revision = assignments.rulesRevision ?? 0;
    this.#published ??= this.#deps.file.current ?? assignments;
    this.#tried = undefined;
    await steps();
    this.#tried = assignments;
    this.#assess(); // The next assignments may begin before the report is sent.
    void this.#deps.features.applied().then(() => {
      if (revision === this.#featuresRevision) return;
      this.#featuresRevision = revision;
      this.#deps.onApplied();
    });
  }

  /** Failed steps are retried, so a later call may confirm more. */
  report(): RevisionReport {
    this.#assess();
    const revision = this.#featuresRevision;
    if (revision < this.#result.revision)
      return { revision, fault: 'it is still applying its assignments' };
    const fault = this.#deps.features.applyFault;
    // A feature's fault must not hold back the rules.
    return { ...(fault !== undefined && { fault, failedRevision: revision }), ...this.#result };
  }

  #assess(): void {
    if (this.#tried === undefined || this.#published === undefined) return;
    const revision = this.#tried.rulesRevision ?? 0;
    const { problem } = this.#deps.file;
    const { hasFailed } = this.#deps.ports;
    if (!hasFailed) this.#published = this.#tried;
    const [published = NO_PORTS, ports = NO_PORTS] = hasFailed
      ? [this.#published, this.#tried].map(portsOf)
      : [];
    const failed = { revision: this.#result.revision, failedRevision: revision };
    if (problem !== undefined) {
      this.#result = { ...failed, fault: `it cannot save them. ${problem}` };
    } else if (ports.size + published.size > 0) {
      const fault = 'it cannot update its published ports; see its log';
      // A port that stays shut exposes nothing, and must not hold back the rules.
      this.#result = { ...failed, fault, ...(opensOnly(published, ports) && { revision }) };
    } else this.#result = { revision };
  }
}

function portsOf({ services, tasks }: Assignments): Ports {
  const at = (place: string, ports: readonly PortAssignment[] = []) =>
    ports.map(
      (one) => [[place, one.publishedPort, one.targetPort, one.protocol].join(), one] as const,
    );
  return new Map([
    ...services.flatMap((service) => at('nodes', nodePortsOf(service))),
    ...services.flatMap(({ id, floatingPorts }) => at(id, floatingPorts)),
    ...tasks.flatMap(({ hostPorts }) => at('host', hostPorts)),
  ]);
}

function opensOnly(before: Ports, after: Ports): boolean {
  const isRestricted = [...after.values()].some(({ restriction }) => restriction !== undefined);
  return !isRestricted && [...before.keys()].every((key) => after.has(key));
}
