/** Static neighbor entries through rtnetlink(7). Each function throws a `SyscallError` if refused. */
import { viewOf } from '../../core/byte-arrays.ts';
import { formatIp, type Ip } from '../../core/net/ip.ts';
import {
  addressFamilyOf,
  askRoute,
  attribute32,
  attributeIp,
  attributeMac,
  attributesOf,
  dumpFamilies,
  ipIn,
  macIn,
  NLM_F_CREATE,
  NLM_F_REPLACE,
} from './netlink.ts';

// Constants from linux/rtnetlink.h and neighbour.h.
const RTM_NEWNEIGH = 28;
const RTM_GETNEIGH = 30;
const NEIGHBOR_HEADER_BYTES = 12;
const NDA_DST = 1;
const NDA_LLADDR = 2;
const NDA_IFINDEX = 8;
const NUD_PERMANENT = 0x80;

export interface PermanentNeighbor {
  readonly address: Ip;
  /** MAC address as `aa:bb:cc:dd:ee:ff`. */
  readonly mac: string;
}

/** Reads the entries of the interface with this index. */
export async function readNeighbors(index: number): Promise<readonly PermanentNeighbor[]> {
  const body = (family: number) => [header(family), attribute32(NDA_IFINDEX, index)];
  const entries = await dumpFamilies({ what: 'list neighbors', type: RTM_GETNEIGH, body });
  return entries.flatMap(({ body }) => {
    const attributes = attributesOf(body, NEIGHBOR_HEADER_BYTES);
    const address = ipIn(attributes.get(NDA_DST));
    const isPermanent = (viewOf(body).getUint16(8, true) & NUD_PERMANENT) !== 0;
    if (address === undefined || !isPermanent) return [];
    return [{ address, mac: macIn(attributes.get(NDA_LLADDR)) }];
  });
}

export async function replaceNeighbor(
  index: number,
  { address, mac }: PermanentNeighbor,
): Promise<void> {
  await askRoute({
    what: `add the neighbor ${formatIp(address)}`,
    type: RTM_NEWNEIGH,
    flags: NLM_F_CREATE | NLM_F_REPLACE,
    body: [
      header(addressFamilyOf(address), index, NUD_PERMANENT),
      attributeIp(NDA_DST, address),
      attributeMac(NDA_LLADDR, mac),
    ],
  });
}

/** Encodes an `ndmsg`. */
function header(family: number, index = 0, state = 0): Uint8Array {
  const bytes = Buffer.alloc(NEIGHBOR_HEADER_BYTES);
  bytes[0] = family;
  bytes.writeInt32LE(index, 4);
  bytes.writeUInt16LE(state, 8);
  return bytes;
}
