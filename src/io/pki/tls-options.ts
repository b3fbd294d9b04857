import { constants } from 'node:crypto';
import type { ConnectionOptions, TLSSocket, TlsOptions } from 'node:tls';
import { ROLE_UNITS } from '../../protocol/pki/node-identity.ts';
import type { TlsIdentity } from './tls-identity.ts';

/**
 * Cipher suites of TLS 1.3, plus the TLS 1.2 suites with forward secrecy and an AEAD (swarmkit
 * `ca/config.go`, strongTLSCiphers).
 */
const CIPHERS = [
  'TLS_AES_256_GCM_SHA384',
  'TLS_AES_128_GCM_SHA256',
  'TLS_CHACHA20_POLY1305_SHA256',
  'ECDHE-ECDSA-AES256-GCM-SHA384',
  'ECDHE-RSA-AES256-GCM-SHA384',
  'ECDHE-ECDSA-AES128-GCM-SHA256',
  'ECDHE-RSA-AES128-GCM-SHA256',
  'ECDHE-ECDSA-CHACHA20-POLY1305',
  'ECDHE-RSA-CHACHA20-POLY1305',
].join(':');

/** Returns the address at which this host reaches a node's advertised address. */
export type Reach = (address: string) => string;

export type ConnectTls = (options: ConnectionOptions) => TLSSocket;

/** Way of this host's connections to other nodes. The default is Node's, to the advertised address. */
export interface Dialing {
  readonly reach?: Reach | undefined;
  readonly connect?: ConnectTls | undefined;
}

/** This host as a client of other nodes. A host without a certificate has only the trusted roots. */
export type Caller = (TlsIdentity | Pick<TlsIdentity, 'trust'>) & Dialing;

export type TlsClientOptions = ConnectionOptions & Dialing;

const COMMON = {
  minVersion: 'TLSv1.2',
  ciphers: CIPHERS,
} as const;

/**
 * Returns the TLS options of a manager's server. Client certificates are optional, and `peerOf`
 * verifies them.
 *
 * The server's certificate chain includes the root CAs. A joining host picks the root CA that
 * matches the digest in its join token (see `remoteAuthority`). TLS session resumption is disabled,
 * because a resumed session has no certificate chain to verify.
 */
export function tlsServerOptions({ certificate, key, trust }: TlsIdentity): TlsOptions {
  return {
    ...COMMON,
    cert: `${certificate}\n${trust}`,
    key,
    ca: trust,
    requestCert: true,
    rejectUnauthorized: false,
    honorCipherOrder: true,
    secureOptions: constants.SSL_OP_NO_TICKET,
  };
}

/**
 * The server must present a manager certificate from a trusted root, whatever its address. A host
 * without a certificate presents none.
 */
export function tlsClientOptions(identity: Caller): TlsClientOptions {
  const own = 'key' in identity ? { cert: identity.certificate, key: identity.key } : {};
  return {
    ...COMMON,
    ...own,
    reach: identity.reach,
    connect: identity.connect,
    ca: identity.trust,
    servername: ROLE_UNITS.manager,
    rejectUnauthorized: true,
    allowPartialTrustChain: true, // Trust an operator's CA even if its parent CA is unknown.
  };
}
