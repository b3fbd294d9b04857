import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import { isEngineProcess, migrationOf } from '../../protocol/options/swarm-migration.ts';

/** Refuses ports in use on this host, but not the engine's during a migration from Swarm. */
export function refuseHeldPorts(
  spec: ServiceSpec,
  held: readonly { readonly port: number; readonly holder: string }[],
): void {
  const isMigrating = migrationOf(spec) !== undefined;
  const refused = held.find(({ holder }) => !(isMigrating && isEngineProcess(holder)));
  if (refused === undefined) return;
  const { port, holder } = refused;
  const remedy = isEngineProcess(holder)
    ? `; to take the port over from a Docker Swarm service, see "weft import swarm --help"`
    : '';
  throw invalid(
    `port '${port}' is already in use on this node by ${holder}${remedy}`,
    'EndpointSpec.Ports',
  );
}
