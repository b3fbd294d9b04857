// Output of init and join about a local address that the command did not name.
import { isUnspecified } from '../../core/net/cidr.ts';
import { isIpAddress, parseIp } from '../../core/net/ip.ts';
import { unlessMissing } from '../common/agent-client.ts';
import type { Cli } from '../common/command.ts';
import { parseListenAddress } from '../common/values.ts';

interface AddressOptions {
  readonly advertiseAddr?: string | undefined;
  readonly listenAddr?: string | undefined;
}

/** Says that the agent took the host to be behind NAT, as it also does for a mistyped address. */
export async function reportAssumedNat(cli: Cli, options: AddressOptions): Promise<void> {
  const { advertiseAddr, listenAddr = '0.0.0.0' } = options;
  const { host = '' } = parseListenAddress(listenAddr) ?? {};
  if (advertiseAddr === undefined || !isIpAddress(host) || !isUnspecified(parseIp(host))) return;
  const { node } = (await unlessMissing(cli.client().call('GET /weft/status'))) ?? {};
  if (node?.localAddress === undefined) return;
  cli.terminal.writeError(
    `This host does not have the address ${node.advertiseAddress}. The node expects a router to translate it to the local address ${node.localAddress}.\n`,
  );
}
