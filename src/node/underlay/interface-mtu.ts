import { IPV6_MTU_BYTES_MIN } from '../../routing-mesh/too-big.ts';
import { innerMtuBytes, type TunnelKind } from '../../vxlan/overhead.ts';

/**
 * Returns the MTU of a task's interface. The cluster's mode of encryption never takes IPv6 from a
 * network, because the mode can change under running tasks. The egress fragments instead.
 */
export function interfaceMtuBytes(
  linkMtuBytes: number,
  kind: TunnelKind & { readonly mayBeEncrypted: boolean },
): number {
  const ownBytes = innerMtuBytes(linkMtuBytes, kind);
  if (!kind.mayBeEncrypted) return ownBytes;
  const sealedBytes = innerMtuBytes(linkMtuBytes, { ...kind, encrypted: true });
  return ownBytes < IPV6_MTU_BYTES_MIN ? sealedBytes : Math.max(sealedBytes, IPV6_MTU_BYTES_MIN);
}
