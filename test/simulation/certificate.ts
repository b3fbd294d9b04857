import type { TlsIdentity } from '../../src/io/pki/tls-identity.ts';
import type { NodeDeps } from '../../src/node/node-options.ts';
import type { NodeIdentity } from '../../src/protocol/pki/node-identity.ts';
import { fakeChain } from '../support/manager/fake-certificates.ts';

export function ownerOf(certificate: string): NodeIdentity {
  const [clusterId, role, nodeId] = fakeChain(certificate)[0]!.subject.split('/');
  return { clusterId, role, nodeId } as NodeIdentity;
}

/** Returns an unsigned certificate that is never renewed. A run is shorter than its life. */
export function fixedCertificate(identity: TlsIdentity): NodeDeps['certificate'] {
  const { issuer, notBeforeMs, notAfterMs } = fakeChain(identity.certificate)[0]!;
  return {
    identity,
    owner: ownerOf(identity.certificate),
    description: { trustRoot: identity.trust, issuerSubject: 'swarm-ca', issuerPublicKey: issuer },
    validity: { notBeforeMs, notAfterMs },
    expect() {},
  };
}
