import { stat } from 'node:fs/promises';
import { formatMac, macOfIpv4, parseIpv4 } from '../../../core/net/address.ts';
import { CommandError, runCommand, withPrefix } from '../../../io/process.ts';
import { type InterfaceState, parseInterfaces } from '../../../io/routing/ip-command.ts';
import { CniError } from '../calls/cni-error.ts';

/**
 * Deletes weft's interfaces in a container without the agent. The agent frees their addresses when
 * it finds them gone. Does nothing if the namespace no longer exists.
 *
 * @param names - Names that the interfaces may have.
 * @throws {CniError} if `nsenter` or `ip` fails
 */
export async function deleteInterfaces(netnsPath: string, names: readonly string[]): Promise<void> {
  const netns = await stat(netnsPath).catch(() => undefined);
  const own = await stat('/proc/thread-self/ns/net');
  // A path that is no longer a namespace lies on another device. The host has a `weft0` of its own.
  if (netns?.dev !== own.dev || netns.ino === own.ino) return;
  const run = withPrefix(runCommand, ['nsenter', `--net=${netnsPath}`, '--', 'ip']);
  try {
    for (const link of parseInterfaces(await run(['-json', 'address', 'show']))) {
      if (names.includes(link.name) && hasWeftMac(link))
        await run(['link', 'del', 'dev', link.name]);
    }
  } catch (cause) {
    if (!(cause instanceof CommandError)) throw cause;
    throw new CniError(cause.message, { code: 'ioFailure', cause });
  }
}

/** Checks whether weft made the interface. In a chain, `CNI_IFNAME` belongs to another plugin. */
function hasWeftMac({ mac, addresses }: InterfaceState): boolean {
  return addresses.some(
    ({ address }) => !address.includes(':') && formatMac(macOfIpv4(parseIpv4(address))) === mac,
  );
}
