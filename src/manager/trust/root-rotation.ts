import { errorText } from '../../core/coded-error.ts';
import { invalid, preconditionFailed } from '../../protocol/http/manager-error.ts';
import type { CertificateMaker } from '../../protocol/pki/authority.ts';
import { ROOT_LIFE_MIN_MS } from '../../protocol/pki/certificate-life.ts';
import type { ClusterSpecRequest } from '../spec/cluster-spec.ts';
import type { AuthorityRecord, Signer } from '../state/records.ts';
import { rotationTo, signerOf } from './cluster-ca.ts';

export interface RootCaRequest {
  readonly config: NonNullable<ClusterSpecRequest['CAConfig']>;
  /** True if the request's `ForceRotate` counter differs from the cluster's counter. */
  readonly isForced: boolean;
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/**
 * Computes the CA state after a swarm update, following swarmkit
 * `manager/controlapi/ca_rotation.go`. A root certificate in the request starts a rotation to that
 * root. Otherwise, a changed `ForceRotate` counter starts a rotation to a generated root. Supplying
 * the current root cancels a rotation in progress.
 *
 * @returns undefined if nothing changes
 * @throws {ManagerError} INVALID if the supplied root is unusable, PRECONDITION if the current root
 *   cannot cross-sign
 */
export async function requestedAuthority(
  present: AuthorityRecord,
  request: RootCaRequest,
  certificates: CertificateMaker,
): Promise<AuthorityRecord | undefined> {
  const { SigningCACert = '', SigningCAKey = '' } = request.config;
  const { root, rotation } = present;
  if (SigningCACert === '') {
    if (SigningCAKey !== '') {
      throw refused('if a signing CA key is provided, the signing CA cert must also be provided');
    }
    if (!request.isForced) return undefined;
    return await changeTo(await certificates.newRoot(request.nowMs), present, certificates);
  }
  const given = readRoot(request, certificates);
  if (given.digest === root.digest) return rotation === undefined ? undefined : { root };
  if (given.publicKey === root.publicKey) {
    throw refused('Cannot update to a cert with an identical key');
  }
  if (given.digest === rotation?.root.digest) return undefined;
  return await changeTo(given, present, certificates);
}

function readRoot({ config, nowMs }: RootCaRequest, certificates: CertificateMaker): Signer {
  const { SigningCACert: certificate = '', SigningCAKey: key = '' } = config;
  if (key === '') {
    throw refused(
      'there must be at least one valid, reachable external CA corresponding to the desired CA certificate',
    );
  }
  try {
    certificates.check({ certificate, key });
  } catch (error) {
    throw refused(errorText(error), error);
  }
  if (certificates.read(certificate).notAfterMs < nowMs + ROOT_LIFE_MIN_MS) {
    throw refused('CA certificate expires too soon');
  }
  return signerOf({ certificate, key }, certificates);
}

async function changeTo(
  next: Parameters<typeof rotationTo>[0],
  present: AuthorityRecord,
  certificates: CertificateMaker,
): Promise<AuthorityRecord> {
  try {
    return { root: present.root, rotation: await rotationTo(next, present, certificates) };
  } catch (error) {
    throw preconditionFailed(errorText(error));
  }
}

/** Creates an INVALID error in swarmkit's wording, which does not name the field. */
function refused(reason: string, cause?: unknown): Error {
  return invalid(reason, 'CAConfig.SigningCACert', cause);
}
