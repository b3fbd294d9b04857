import { lookup } from 'node:dns/promises';
import { formatIp, parseIp, splitHostPort } from '../../../core/net/ip.ts';
import { portHolders } from '../../../io/linux/listeners.ts';
import { kernelPathMtu } from '../../../io/linux/udp-socket.ts';
import { KERNEL_TABLES } from '../../../io/routing/kernel-tables.ts';
import { checkTcpPort } from '../../../io/tcp-checks.ts';
import { findNamed } from '../../../node/common/find-named.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import { chooseUnderlay, specificHost } from '../../../node/common/underlay-choice.ts';
import type { HostReconciler } from '../../../node/host-network/host-reconciler.ts';
import { MANAGER_PORT } from '../../../protocol/manager-port.ts';
import type { DoctorReport } from '../../../protocol/messages/doctor-messages.ts';
import { diagnoseLoneHost } from './diagnosis.ts';
import type { JoinFacts } from './doctor-facts.ts';
import { type Exchange, lookupExchanges } from './firewall-drops.ts';
import { inspectHost } from './host-inspection.ts';

export interface LoneHost {
  readonly reconciler: HostReconciler;
  readonly options: {
    readonly hostname: string;
    readonly advertiseAddress?: string | undefined;
    readonly stateDirectory: string;
    readonly runDirectory: string;
    readonly listenAddress: { readonly host: string; readonly port: number };
    readonly gossipPort: number;
    readonly dataPathPort: number;
    readonly fastPath: 'auto' | 'off';
    readonly fastPathPort?: number | undefined;
    /** Absent if the agent serves no DNS. */
    readonly dns?: object | undefined;
  };
  /** Reason why the host is in no cluster although it should be. */
  readonly obstacle: string | undefined;
}

/**
 * Checks whether a host could be a node of a cluster with the agent's ports.
 *
 * @param request - `manager` is the address that `weft join` would get.
 * @throws {LocalApiError} if `node` names another host, or `manager` is no address of a host
 */
export async function checkLoneHost(
  { reconciler, options, obstacle }: LoneHost,
  request: { readonly node: string | undefined; readonly manager: string | undefined },
): Promise<DoctorReport> {
  const { node } = request;
  const { hostname: name, advertiseAddress, stateDirectory, runDirectory } = options;
  if (node !== undefined) findNamed('nodes', node, [{ id: name, name }]);
  const manager =
    request.manager === undefined ? undefined : await testManager(request.manager, options);
  const exchanges = exchangesOf(options, manager);
  // `weft init` and `weft join` can still name an address, so a missing choice is no fault.
  const flags = { advertise: advertiseAddress, listen: specificHost(options.listenAddress.host) };
  const choice = await chooseUnderlay(KERNEL_TABLES, flags, 'weft agent').catch(() => undefined);
  const underlay = choice?.underlay;
  const host = await inspectHost(reconciler, {
    address: underlay?.address,
    advertised: underlay?.outerAddress,
    exchanges: [...exchanges, ...(options.dns === undefined ? [] : lookupExchanges())],
    stateDir: stateDirectory,
    runDir: runDirectory,
    key: name,
  });
  const facts = { host, obstacle, manager, heldPorts: await heldPorts(exchanges) };
  return diagnoseLoneHost({ name, address: underlay?.address ?? '', ...facts });
}

/** Connects to a manager's TCP ports. The UDP ports answer only a node with the cluster's keys. */
async function testManager(
  text: string,
  { gossipPort }: LoneHost['options'],
): Promise<JoinFacts['manager']> {
  const { address, port } = await resolveManager(text).catch((cause: unknown) => {
    const expected = 'expected a known name or an address, with an optional port';
    throw new LocalApiError(400, `Invalid manager: ${expected}, received ${JSON.stringify(text)}`, {
      cause,
    });
  });
  const check = async (port: number) => ({
    port,
    state: await checkTcpPort({ host: address, port }),
  });
  const [session, gossip] = await Promise.all([check(port), check(gossipPort)]);
  return { address, hasRoute: kernelPathMtu(parseIp(address)) !== undefined, session, gossip };
}

async function resolveManager(text: string): Promise<{ address: string; port: number }> {
  const { host, port } = splitHostPort(text, MANAGER_PORT);
  return { address: formatIp(parseIp((await lookup(host)).address)), port };
}

/** Finds the programs that hold the ports on which this host would serve. */
async function heldPorts(exchanges: readonly Exchange[]): Promise<JoinFacts['heldPorts']> {
  const served = exchanges.filter(({ role }) => role === 'server');
  const holders = await portHolders(
    served.map(({ protocol, port }) => `${protocol}/${port}` as const),
  );
  return served.flatMap(({ protocol, port }) => {
    const holder = holders.get(`${protocol}/${port}`);
    // The agent itself holds the ports while it joins.
    if (holder === undefined || holder.endsWith(`(pid ${process.pid})`)) return [];
    return { protocol, port, holder };
  });
}

function exchangesOf(options: LoneHost['options'], manager: JoinFacts['manager']): Exchange[] {
  const { listenAddress, gossipPort, dataPathPort, fastPathPort = dataPathPort + 1 } = options;
  const tunnelPorts = options.fastPath === 'off' ? [dataPathPort] : [dataPathPort, fastPathPort];
  const peer = manager && { peer: { id: manager.address, address: manager.address } };
  const sessionPorts = {
    server: listenAddress.port,
    client: manager?.session.port ?? listenAddress.port,
  };
  return (['server', 'client'] as const)
    .flatMap((role): Exchange[] => [
      { role, protocol: 'tcp', port: sessionPorts[role] },
      { role, protocol: 'tcp', port: gossipPort },
      { role, protocol: 'udp', port: gossipPort },
      ...tunnelPorts.map((port): Exchange => ({ role, protocol: 'udp', port, isTunnel: true })),
    ])
    .map((exchange) => ({ ...exchange, ...peer }));
}
