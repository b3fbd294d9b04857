import { encryptsEveryNetwork, isExposed } from '../../protocol/options/encryption-mode.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';
import type { Identity } from '../files/identity.ts';

/** Returns a warning with its remedy if a node may send plaintext beyond its site. */
export function plaintextWarning(
  { advertiseAddress, localAddress }: Pick<Identity, 'advertiseAddress' | 'localAddress'>,
  assignments: Pick<AssignmentSet, 'encryption' | 'gossip'> | undefined,
): string | undefined {
  if (assignments === undefined || encryptsEveryNetwork(assignments)) return undefined;
  if (!isExposed(advertiseAddress, localAddress)) return undefined;
  const kind = localAddress === undefined ? 'public' : 'behind NAT';
  const first = assignments.gossip?.encryption === true ? '' : 'weft gossip key rotate && ';
  return (
    `the address ${advertiseAddress} is ${kind}, but the cluster encrypts only the networks that ask for it. ` +
    `To encrypt all traffic between nodes, run on a manager: ${first}weft update --encryption all`
  );
}
