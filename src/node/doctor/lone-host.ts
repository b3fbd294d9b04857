import type { DoctorReport } from '../../core/doctor-report.ts';
import { findUnderlay } from '../../io/host-facts.ts';
import { IpCommand } from '../../io/linux/ip-command.ts';
import { findNamed } from '../common/find-named.ts';
import type { HostReconciler } from '../host-network/host-reconciler.ts';
import { diagnoseLoneHost } from './diagnosis.ts';
import type { Exchange } from './firewall-drops.ts';
import { inspectHost } from './host-inspection.ts';

/** Host outside a cluster. */
export interface LoneHost {
  readonly reconciler: HostReconciler;
  readonly options: {
    readonly hostname: string;
    readonly advertiseAddress?: string | undefined;
    readonly stateDirectory: string;
    readonly runDirectory: string;
    readonly listenAddress: { readonly port: number };
    readonly gossipPort: number;
    readonly dataPathPort: number;
    readonly fastPath: 'auto' | 'off';
    readonly fastPathPort?: number | undefined;
  };
  /** Reason why the host is in no cluster although it should be. */
  readonly obstacle: string | undefined;
}

/**
 * Checks whether a host could be a node of a cluster with the agent's ports.
 *
 * @throws {LocalApiError} if `node` names another host
 */
export async function checkLoneHost(
  { reconciler, options, obstacle }: LoneHost,
  node: string | undefined,
): Promise<DoctorReport> {
  const { hostname: name, advertiseAddress, stateDirectory, runDirectory } = options;
  if (node !== undefined) findNamed('nodes', node, [{ id: name, name }]);
  // `weft init` and `weft join` can still name an address, so a missing choice is no fault.
  const underlay = await findUnderlay(new IpCommand(), advertiseAddress).catch(() => undefined);
  const host = await inspectHost(reconciler, {
    address: underlay?.address,
    exchanges: exchangesOf(options),
    stateDir: stateDirectory,
    runDir: runDirectory,
    key: name,
  });
  return diagnoseLoneHost({ name, address: underlay?.address ?? '', host, obstacle });
}

function exchangesOf(options: LoneHost['options']): Exchange[] {
  const { listenAddress, gossipPort, dataPathPort, fastPathPort = dataPathPort + 1 } = options;
  const tunnelPorts = options.fastPath === 'off' ? [dataPathPort] : [dataPathPort, fastPathPort];
  return (['server', 'client'] as const).flatMap((role): Exchange[] => [
    { role, protocol: 'tcp', port: listenAddress.port },
    { role, protocol: 'tcp', port: gossipPort },
    { role, protocol: 'udp', port: gossipPort },
    ...tunnelPorts.map((port): Exchange => ({ role, protocol: 'udp', port, isTunnel: true })),
  ]);
}
