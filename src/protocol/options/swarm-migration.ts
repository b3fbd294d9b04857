import type { Labels } from '../docker/docker-api.ts';
import { type OptionRow, oneOf } from './option.ts';

export const MIGRATION_LABEL = 'weft.migration';
export const MIGRATION_SOURCE_LABEL = 'weft.migration.from';

/**
 * Values of {@link MIGRATION_LABEL}. In both phases, Swarm's tasks join the service's networks.
 * - `standby`: Swarm's tasks are backends of the service, and Swarm keeps the published ports.
 * - `takeover`: the service's own tasks get all new flows, also those to the published ports.
 */
export const MIGRATION_PHASES = ['standby', 'takeover'] as const;

const PHASE = oneOf(...MIGRATION_PHASES);
const isPhase = (text: string): boolean => PHASE.parse(text) !== undefined;

export const MIGRATION_OPTIONS: readonly OptionRow[] = [
  {
    label: MIGRATION_LABEL,
    ...PHASE,
    help: 'Phase of the migration from a service of a Docker Swarm on the same hosts',
    gate: { feature: 'swarm-migration', isNeeded: isPhase, checkedBy: 'first-use' },
    refusal: (place, text) =>
      isPhase(text)
        ? undefined
        : `Invalid ${place} ${JSON.stringify(text)}: expected ${MIGRATION_PHASES.join(' or ')}`,
  },
  {
    label: MIGRATION_SOURCE_LABEL,
    expected: 'a name',
    help: 'Name of the service in the Swarm, if it differs',
    gate: undefined,
  },
];

/** Link from a service to its predecessor in a Docker Swarm. */
export interface Migration {
  readonly phase: (typeof MIGRATION_PHASES)[number];
  /** Name of the predecessor. */
  readonly swarmService: string;
}

/** Reads a service's migration labels. Returns undefined if the service does not migrate. */
export function migrationOf(service: {
  readonly Name?: string;
  readonly Labels?: Labels;
}): Migration | undefined {
  const { Name = '', Labels = {} } = service;
  const phase = MIGRATION_PHASES.find((one) => one === Labels[MIGRATION_LABEL]);
  return phase && { phase, swarmService: Labels[MIGRATION_SOURCE_LABEL] || Name };
}

/**
 * Checks whether a port's listener belongs to the Docker Engine. `dockerd` reserves Swarm's ingress
 * ports, and `docker-proxy` serves the ports in host mode.
 *
 * @param holder - Description of the listening process, such as `dockerd (pid 123)`.
 */
export function isEngineProcess(holder: string): boolean {
  return /^(dockerd|docker-proxy) \(pid \d+\)$/.test(holder);
}

/** Ports that weft and Docker Swarm both use by default. */
const SWARM_PORTS: readonly number[] = [2377, 4789, 7946];

/** Settings that move weft off all those ports. A cluster keeps its first data path port. */
export const BESIDE_SWARM_ADVICE =
  'beside Docker Swarm, give every agent the settings "listen-addr: 0.0.0.0:2378", "gossip-port: 7947" and "data-path-port: 4790" before you create the cluster (see guide/migration.md in the manual)';

/** Returns advice to append to the error for a busy port. Empty unless Swarm uses the port, too. */
export function swarmPortAdvice(port: number): string {
  return SWARM_PORTS.includes(port) ? `; ${BESIDE_SWARM_ADVICE}` : '';
}
