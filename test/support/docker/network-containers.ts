// Helpers for tests of the network driver. The helpers start containers on cluster networks, check
// connectivity, and check for leftovers.

import { readFileSync } from 'node:fs';
import type { Test } from 'tap';
import { eventually } from '../lab/cluster.ts';
import type { Lab } from '../lab/lab.ts';
import { DockerError } from './docker-command.ts';
import { BUSYBOX_IMAGE } from './docker-images.ts';
import type { EngineHost } from './engine-hosts.ts';

/**
 * Timeout of a docker command. The engine retries an absent driver for 15 s, and `docker rm` calls
 * the driver three times.
 */
const ABSENT_MS = 120_000;
/** Flags for `docker network create` that select weft's network and IPAM drivers. */
export const WEFT: readonly string[] = ['-d', 'weft', '--ipam-driver', 'weft'];
/** Options for hosts whose engines use the weft driver. */
export const options = { agentFlags: { 'advertise-addr': 'eth0' } };

/** Runs the docker CLI against a host's engine and returns the trimmed stdout. */
export async function docker({ engine }: EngineHost, ...args: readonly string[]): Promise<string> {
  return (await engine.docker(args, { timeoutMs: ABSENT_MS })).stdout.trim();
}

/**
 * Creates a network of the driver on a manager's host, and waits until the cluster has the network.
 * The driver learns the name only after the engine's command has returned.
 */
export async function createNetwork(
  manager: EngineHost,
  name: string,
  ...flags: readonly string[]
): Promise<void> {
  await docker(manager, 'network', 'create', ...WEFT, ...flags, name);
  await manager.agent.shows(/"Name":/, 'network', 'inspect', name);
}

export async function refusal(host: EngineHost, ...args: readonly string[]): Promise<string> {
  const error = await docker(host, ...args).catch((reason: unknown) => reason);
  if (error instanceof DockerError) return error.output.stderr;
  throw new Error(`Expected docker ${args.join(' ')} to fail`, { cause: error });
}

export async function start(
  host: EngineHost,
  name: string,
  ...flags: readonly string[]
): Promise<void> {
  await docker(host, 'run', '-d', '--name', name, ...flags, BUSYBOX_IMAGE, 'sleep', '10000');
}

export async function addressOf(host: EngineHost, name: string, network: string): Promise<string> {
  const path = `.NetworkSettings.Networks.${network}.IPAddress`;
  return await docker(host, 'inspect', '-f', `{{${path}}}`, name);
}

export async function ping(host: EngineHost, name: string, address: string): Promise<void> {
  await docker(host, 'exec', name, 'ping', '-c', '1', '-W', '1', address);
}

/**
 * Pings from a container until a reply arrives. A new address takes a moment to reach other nodes.
 */
export async function reaches(host: EngineHost, name: string, address: string): Promise<void> {
  await eventually(`${name} reaches ${address}`, async () =>
    ping(host, name, address).then(
      () => true,
      () => undefined,
    ),
  );
}

/** Returns the endpoints that a host knows, as sorted JSON strings. */
export async function endpoints({ agent }: EngineHost): Promise<readonly string[]> {
  return (await agent.list('endpoints')).map((one) => JSON.stringify(one)).sort();
}

/** Returns the names of the endpoint TAPs in a host's own network namespace. */
export async function taps(lab: Lab, { host }: EngineHost): Promise<readonly string[]> {
  const { stdout } = await lab.exec(host, ['ip', '-br', 'link']);
  return [...stdout.matchAll(/^(wt[0-9a-f]{12})\b/gm)].map(([, name = '']) => name);
}

interface SavedLease {
  readonly address: string;
  readonly holder?: string;
}

/** Reads the address leases that a node has saved, including spare leases. */
export function leases({ agent }: EngineHost): readonly SavedLease[] {
  const text = readFileSync(`${agent.stateDirectory}/address-leases.json`, 'utf8');
  return (JSON.parse(text) as { readonly leases: readonly SavedLease[] }).leases;
}

export async function nothingLeft(t: Test, lab: Lab, hosts: readonly EngineHost[]): Promise<void> {
  for (const host of hosts) {
    const { name } = host.host;
    t.same(await taps(lab, host), [], `no TAP is left on ${name}`);
    await eventually(`no veth of an endpoint is left on ${name}`, async () => {
      const { stdout } = await lab.exec(host.host, ['ip', '-br', 'link']);
      return /^weft[vt]/m.test(stdout) ? undefined : true;
    });
    await eventually(`addresses of ${name} are released`, async () =>
      leases(host).some(({ holder }) => holder !== undefined) ? undefined : true,
    );
    await eventually(`${name} knows no endpoint`, async () =>
      (await endpoints(host)).length === 0 ? true : undefined,
    );
  }
}
