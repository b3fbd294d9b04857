import { cidrAround, ipCidrContains, widthOf } from '../../core/net/cidr.ts';
import { IPV6_BYTES, type Ip, isIpv6 } from '../../core/net/ip.ts';
import { AF_INET, AF_INET6, IPPROTO_UDP } from '../linux/kernel-constants.ts';
import { attributesOf, ignoring, ipIn, number32, withNetlink } from './netlink.ts';

// Constants from linux/netlink.h, linux/xfrm.h and sys/socket.h.
const NETLINK_XFRM = 6;
const XFRM_MSG_GETPOLICY = 0x15;
const XFRM_POLICY_OUT = 1;
const XFRM_POLICY_BLOCK = 1;
const XFRMA_TMPL = 5;
const XFRMA_MARK = 21;
const XFRMA_IF_ID = 31;
/** Size of `xfrm_userpolicy_info`, and offsets of its fields. */
const POLICY_BYTES = 168;
const AT = {
  source: 16,
  port: 32,
  portMask: 34,
  family: 40,
  sourcePrefix: 43,
  protocol: 44,
  direction: 160,
  action: 161,
} as const;

/**
 * Checks whether an IPsec policy may encrypt or block unmarked UDP datagrams from `source` to
 * `port`, for any destination. Returns false on a kernel without IPsec.
 */
export async function hasIpsecPolicy(source: Ip, port: number): Promise<boolean> {
  const request = { what: 'list IPsec policies', type: XFRM_MSG_GETPOLICY, isDump: true, body: [] };
  const policies = await withNetlink(NETLINK_XFRM, (socket) => socket.ask(request)).catch(
    ignoring('EPROTONOSUPPORT'),
  );
  return policies.some(({ body }) => isEnforced(body) && selects(Buffer.from(body), source, port));
}

/** Checks whether a policy transforms or blocks outgoing packets without a mark or an interface id. */
function isEnforced(policy: Uint8Array): boolean {
  const attributes = attributesOf(policy, POLICY_BYTES);
  return (
    policy[AT.direction] === XFRM_POLICY_OUT &&
    (attributes.has(XFRMA_TMPL) || policy[AT.action] === XFRM_POLICY_BLOCK) &&
    (number32(attributes.get(XFRMA_MARK)) ?? 0) === 0 &&
    !attributes.has(XFRMA_IF_ID)
  );
}

function selects(policy: Buffer, source: Ip, port: number): boolean {
  const [family, bytes] = isIpv6(source) ? [AF_INET6, IPV6_BYTES] : [AF_INET, 4];
  const network = ipIn(policy.subarray(AT.source, AT.source + bytes));
  if (policy.readUInt16LE(AT.family) !== family || network === undefined) return false;
  const prefix = Math.min(policy.readUInt8(AT.sourcePrefix), widthOf(source));
  return (
    [0, IPPROTO_UDP].includes(policy.readUInt8(AT.protocol)) &&
    ((policy.readUInt16BE(AT.port) ^ port) & policy.readUInt16BE(AT.portMask)) === 0 &&
    ipCidrContains(cidrAround(network, prefix), source)
  );
}
