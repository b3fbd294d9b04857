// The bridges of this host's Docker Engine, whose containers may call the host's published ports.

import type { EngineInfo } from '../../../io/docker/engine-objects.ts';
import { isOlder, parseVersion, type Version } from '../../../io/linux/versions.ts';
import { forbidsPacketWrites } from '../../../io/nftables/packet-writes.ts';
import type { HostEngine } from '../../../node/common/shared-deps.ts';
import type { FailedCheck } from '../../../protocol/messages/doctor-examination.ts';

const BRIDGE_DRIVER = 'bridge';
/** Option with the name of a network's bridge. The default network has it too. */
const NAME_OPTION = 'com.docker.network.bridge.name';
/** First engine that drops packets to its containers at the priority `raw`. */
const DROPS_SINCE: Version = [28];

/**
 * Reports the names that the engine's networks give their bridges, after each connect and each
 * change. The result ends that.
 */
export function followBridges(
  { client, watcher }: Pick<HostEngine, 'client' | 'watcher'>,
  report: (names: readonly string[]) => Promise<void>,
): () => Promise<void> {
  let known: string | undefined;
  const read = async (): Promise<void> => {
    const networks = await client.networks((driver) => driver === BRIDGE_DRIVER);
    const names = networks.flatMap(({ options }) => options[NAME_OPTION] || []).sort();
    if (names.join('/') === known) return;
    known = names.join('/');
    await report(names);
  };
  return watcher.follow({
    connected: () => {
      known = undefined; // An engine that starts also rewrites its firewall rules.
      return read();
    },
    event: async ({ type, action, attributes }) => {
      const isBridge = type === 'network' && attributes.type === BRIDGE_DRIVER;
      if (isBridge && (action === 'create' || action === 'destroy')) await read();
    },
  });
}

/** Checks whether replies can pass the engine's firewall on their way to its bridges. */
export async function checkBridgeClients(info?: EngineInfo): Promise<readonly FailedCheck[]> {
  const version = parseVersion(info?.version ?? '');
  if (version === undefined || isOlder(version, DROPS_SINCE)) return [];
  if (!(await forbidsPacketWrites())) return [];
  const text = `containers on Docker's bridges cannot call this host's published ports, because the kernel forbids the necessary rules in a user namespace; attach these containers to an overlay network`;
  return [{ severity: 'warning', code: 'bridge-clients', text }];
}
