import type { X509Certificate } from 'node:crypto';
import { connect, type TLSSocket } from 'node:tls';
import { shortDuration } from '../../core/durations.ts';
import { formatHostPort } from '../../core/net/ip.ts';
import { ROLE_UNITS } from '../../protocol/pki/node-identity.ts';
import { HttpError, reasonOf } from '../http/http-client.ts';
import { sha256 } from '../system.ts';

const CONNECT_TIMEOUT_MS = 10_000;
/** Timeout for the TLS handshake. A reachable manager may be slow while many hosts are joining. */
const TIMEOUT_MS = 60_000;
/** OpenSSL's error codes for a certificate outside its validity period. */
const DATE_FAULTS = ['CERT_NOT_YET_VALID', 'CERT_HAS_EXPIRED'];

interface ManagerAddress {
  readonly host: string;
  readonly port: number;
}

/**
 * Fetches the root certificate of the cluster that this host is joining. A manager sends the root
 * after its own certificate in the TLS handshake: see `tlsServerOptions`. Only the certificate that
 * matches `digest` is trusted. Later connections verify managers against that root with
 * `tlsClientOptions`.
 *
 * @param digest - SHA-256 of the root certificate from the join token, 32 bytes.
 * @returns the root certificate in PEM
 * @throws {HttpError} UNREACHABLE or TIMED_OUT if the manager does not respond, BAD_REPLY if the
 *   manager has another root
 */
export async function remoteAuthority(
  manager: ManagerAddress,
  digest: Uint8Array,
  timeoutMs: number = TIMEOUT_MS,
): Promise<string> {
  const expected = Buffer.from(digest);
  for (const certificate of await certificatesOf(manager, timeoutMs)) {
    if (expected.equals(sha256(certificate.raw))) return certificate.toString();
  }
  // The error message's first sentence matches swarmkit's `ca/certificates.go`.
  throw new HttpError(
    { code: 'BAD_REPLY' },
    `remote CA does not match fingerprint. Expected: ${expected.toString('hex')}. The join token is of another cluster than ${nameOf(manager)}`,
  );
}

/**
 * Explains a handshake that failed on the dates of a manager's certificate, which it reads without
 * verification. Undefined if `error` has another cause, or the manager is silent.
 */
export async function explainDates(
  error: HttpError,
  manager: ManagerAddress,
): Promise<string | undefined> {
  if (error.detail.code !== 'UNREACHABLE') return undefined;
  if (!DATE_FAULTS.includes(error.detail.systemCode)) return undefined;
  const certificates = await certificatesOf(manager, CONNECT_TIMEOUT_MS).catch(() => []);
  const now = new Date();
  const start = `Cannot trust ${nameOf(manager)}: the clock of this host says ${now.toISOString()}`;
  for (const { validFromDate, validToDate, ca } of certificates) {
    // The manager's own certificate comes first, so its dates agree with this clock.
    if (ca && (now < validFromDate || now > validToDate)) {
      return `${start}, and the cluster's root certificate is valid only from ${validFromDate.toISOString()} to ${validToDate.toISOString()}. Set the clocks of all nodes to a time in between, run "weft ca --rotate", and set them right again`;
    }
    if (now < validFromDate) {
      const behind = shortDuration(validFromDate.getTime() - now.getTime());
      return `${start}, and the manager's certificate is valid from ${validFromDate.toISOString()}. This clock is more than ${behind} behind the manager's: set the clock that is wrong. If both are right, and the manager does not renew its certificate, run "weft join" on it`;
    }
    if (now > validToDate) {
      return `${start}, and the manager's certificate has expired at ${validToDate.toISOString()}. If this clock is ahead, set the clock`;
    }
  }
  return undefined;
}

/** Reads the certificates from a manager's handshake without verifying them. */
async function certificatesOf(
  manager: ManagerAddress,
  timeoutMs: number,
): Promise<readonly X509Certificate[]> {
  const socket = connect({
    ...manager,
    servername: ROLE_UNITS.manager,
    minVersion: 'TLSv1.2',
    rejectUnauthorized: false, // Skip TLS verification: the caller checks the certificates itself.
  });
  try {
    await handshake(socket, nameOf(manager), timeoutMs);
    return shownBy(socket);
  } finally {
    socket.destroy();
  }
}

function nameOf({ host, port }: ManagerAddress): string {
  return `the manager at ${formatHostPort(host, port)}`;
}

function handshake(socket: TLSSocket, name: string, timeoutMs: number): Promise<void> {
  return new Promise((resolve, reject) => {
    socket.once('secureConnect', resolve);
    socket.once('error', (cause: NodeJS.ErrnoException) => {
      const systemCode = cause.code ?? 'UNKNOWN';
      const reason = systemCode.startsWith('ERR_SSL')
        ? 'it does not speak TLS'
        : reasonOf(systemCode);
      reject(
        new HttpError({ code: 'UNREACHABLE', systemCode }, `Cannot reach ${name}: ${reason}`, {
          cause,
        }),
      );
    });
    socket.once('connect', () => socket.setTimeout(timeoutMs));
    socket.setTimeout(Math.min(timeoutMs, CONNECT_TIMEOUT_MS), () => {
      const silentMs = socket.timeout ?? timeoutMs;
      const text = `Cannot get an answer from ${name}: it was silent for ${silentMs / 1_000} s`;
      reject(new HttpError({ code: 'TIMED_OUT', timeoutMs: silentMs }, text));
    });
  });
}

/** Returns the peer's certificates, in order. Node does not check that they form a chain. */
function shownBy(socket: TLSSocket): X509Certificate[] {
  const certificates: X509Certificate[] = []; // The certificates are BOUNDED by OpenSSL's 100 KB chain limit.
  let certificate = socket.getPeerX509Certificate();
  for (; certificate !== undefined; certificate = certificate.issuerCertificate) {
    certificates.push(certificate);
  }
  return certificates;
}
