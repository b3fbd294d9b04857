import { randomBytes } from 'node:crypto';
import type { Log } from '../../core/capabilities.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import { HttpError, UNAUTHORIZED } from '../../io/http/http-client.ts';
import { ProbeListener, probedPortName, sourceTowards } from '../../io/port-probes.ts';
import { checkTcpPort } from '../../io/tcp-checks.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import type {
  JoinRequest,
  PortTestPlan,
  PortTestRequest,
} from '../../protocol/session-protocol.ts';
import type { ManagerClient } from './manager-client.ts';
import {
  blockedPorts,
  hiddenManager,
  otherSource,
  type PortTestFailure,
} from './port-test-failure.ts';

/** Longest wait after each request for probes. A port is blocked if all of its probes are lost. */
const WAITS_MS = [500, 500, 1_000, 1_000, 2_000];
const NOT_FOUND = 404;

type Manager = Pick<ManagerClient, 'manager' | 'portTest'>;
export type JoiningHost = PortTestRequest & Pick<JoinRequest, 'availability'>;

/**
 * Tests whether a manager reaches this host on the ports that its node will use. The nonce tells
 * this host from another with the same address. The ports are free again afterwards.
 *
 * @throws {PortTestFailure} if a probe does not arrive, or an advertised address is of no use
 * @throws {HttpError} if the manager is unreachable, or refuses the address
 */
export async function runPortTest(client: Manager, join: JoiningHost, log: Log): Promise<void> {
  const plan = await client.portTest(join).catch(ignoreUntestable);
  if (plan === undefined) return;
  await testPorts(client, join, plan, log);
  // Peers know a node by the source of its VXLAN and of its path probes.
  if (join.localAddress !== undefined && plan.source !== plan.address) throw otherSource(plan);
  const { host } = splitHostPort(client.manager, MANAGER_PORT);
  if (plan.manager === undefined || plan.manager.host === host) return;
  // In a site with the same subnet, another host refuses the connection.
  if ((await checkTcpPort(plan.manager)) !== 'open') throw hiddenManager(plan.manager.host, host);
}

async function testPorts(
  client: Manager,
  join: JoiningHost,
  plan: PortTestPlan,
  log: Log,
): Promise<void> {
  const nonce = randomBytes(16).toString('hex');
  const listener = new ProbeListener(nonce);
  try {
    for (const port of plan.ports) {
      // The fd store may hold the port for this node. For any other holder, the node's start fails.
      await listener
        .listen(join.localAddress ?? join.advertiseAddress, port)
        .catch((error: unknown) => log.warn({ error: String(error) }, 'cannot test a port'));
    }
    const tested = listener.missing.length;
    for (const waitMs of WAITS_MS) {
      const missing = listener.missing.map(probedPortName);
      if (missing.length === 0) return;
      await client.portTest({ ...join, probe: { nonce, missing } });
      await listener.wait(waitMs);
    }
    const ports = listener.missing.map(probedPortName);
    if (ports.length > 0) throw await blocked(client, join, plan, ports, ports.length === tested);
  } finally {
    await listener.close();
  }
}

/** An older manager lacks the route. The leader judges the token, because a follower may lag. */
function ignoreUntestable(error: unknown): undefined {
  const detail = error instanceof HttpError ? error.detail : undefined;
  if (detail?.code !== 'STATUS' || ![NOT_FOUND, UNAUTHORIZED].includes(detail.status)) throw error;
}

async function blocked(
  { manager }: Manager,
  join: JoiningHost,
  { source, address }: PortTestPlan,
  ports: readonly string[],
  isTotal: boolean,
): Promise<PortTestFailure> {
  const { host, port } = splitHostPort(manager, MANAGER_PORT);
  const local = (await sourceTowards(host, port)) ?? join.localAddress ?? join.advertiseAddress;
  return blockedPorts({ manager, join, source, address, local, ports, isTotal });
}
