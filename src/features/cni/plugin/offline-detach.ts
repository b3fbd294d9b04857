import { stat } from 'node:fs/promises';
import { formatMac, macOfIpv4, parseIpv4 } from '../../../core/net/address.ts';
import { CommandError, runCommand, withPrefix } from '../../../io/process.ts';
import { CniError } from '../calls/cni-error.ts';

/** Fields of an interface in the output of `ip -json address show`. */
interface ShownLink {
  readonly ifname: string;
  readonly address?: string;
  readonly addr_info: readonly { readonly family: string; readonly local: string }[];
}

/**
 * Deletes weft's interfaces in a container without the agent. The agent frees their addresses when
 * it finds them gone. Does nothing if the namespace no longer exists. Uses `ip`, because the
 * installed plugin has no native module for netlink.
 *
 * @param names - Names that the interfaces may have.
 * @throws {CniError} if `nsenter` or `ip` fails
 */
export async function deleteInterfaces(netnsPath: string, names: readonly string[]): Promise<void> {
  const netns = await stat(netnsPath).catch(() => undefined);
  const own = await stat('/proc/self/ns/net');
  // A path that is no longer a namespace lies on another device. The host has a `weft0` of its own.
  if (netns?.dev !== own.dev || netns.ino === own.ino) return;
  const run = withPrefix(runCommand, ['nsenter', `--net=${netnsPath}`, '--', 'ip']);
  try {
    const links: readonly ShownLink[] = JSON.parse(await run(['-json', 'address', 'show']));
    for (const link of links) {
      if (names.includes(link.ifname) && hasWeftMac(link))
        await run(['link', 'del', 'dev', link.ifname]);
    }
  } catch (cause) {
    if (!(cause instanceof CommandError)) throw cause;
    throw new CniError(cause.message, { code: 'ioFailure', cause });
  }
}

/** Checks whether weft made the interface. In a chain, `CNI_IFNAME` belongs to another plugin. */
function hasWeftMac({ address: mac, addr_info: addresses }: ShownLink): boolean {
  return addresses.some(
    ({ family, local }) => family === 'inet' && formatMac(macOfIpv4(parseIpv4(local))) === mac,
  );
}
