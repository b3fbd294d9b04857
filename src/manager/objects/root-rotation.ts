import type { CertificateMaker } from '../../pki/authority.ts';
import { ROOT_LIFE_MIN_MS } from '../../pki/certificate-life.ts';
import type { ClusterSpecRequest } from '../spec/cluster-spec.ts';
import { invalid, preconditionFailed } from '../spec/manager-error.ts';
import type { AuthorityRecord, Signer } from '../state/records.ts';
import { rotationTo, signerOf } from './cluster-ca.ts';

/** What a request says of the root certificate. */
export interface RootCaRequest {
  readonly config: NonNullable<ClusterSpecRequest['CAConfig']>;
  /** The request's counter of changes is another one than the cluster's. */
  readonly isForced: boolean;
  /** Milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/**
 * What a request makes of the cluster's authority, by the rules of swarmkit `manager/controlapi/ca_rotation.go`: the
 * nodes change over to a given root, or to a new one if the counter says so. The present root, given again, ends a
 * change that is under way.
 *
 * @returns undefined if nothing changes
 * @throws {ManagerError} INVALID if what is given cannot be a root, PRECONDITION if the present one vouches for no other
 */
export async function wantedAuthority(
  present: AuthorityRecord,
  wish: RootCaRequest,
  certificates: CertificateMaker,
): Promise<AuthorityRecord | undefined> {
  const { SigningCACert = '', SigningCAKey = '' } = wish.config;
  const { root, rotation } = present;
  if (SigningCACert === '') {
    if (SigningCAKey !== '') {
      throw refused('if a signing CA key is provided, the signing CA cert must also be provided');
    }
    if (!wish.isForced) return undefined;
    return await changeTo(await certificates.newRoot(wish.nowMs), present, certificates);
  }
  const given = readRoot(wish, certificates);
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
    throw refused(reasonOf(error), error);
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
    throw preconditionFailed(reasonOf(error));
  }
}

/** In the words of swarmkit, which names no field. */
function refused(reason: string, cause?: unknown): Error {
  return invalid(reason, 'CAConfig.SigningCACert', cause);
}

function reasonOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
