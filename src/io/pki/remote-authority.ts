import type { X509Certificate } from 'node:crypto';
import { connect, type TLSSocket } from 'node:tls';
import { shortDuration } from '../../core/durations.ts';
import { formatHostPort } from '../../core/ip.ts';
import { ROLE_UNITS } from '../../pki/node-identity.ts';
import { HttpError, reasonOf } from '../http-client.ts';
import { sha256 } from '../system.ts';

/** Timeout of connecting by TCP. */
const CONNECT_TIMEOUT_MS = 10_000;
/** Timeout of the handshake. The manager is there, but many hosts may be joining. */
const TIMEOUT_MS = 60_000;
/** OpenSSL's codes for a certificate outside its validity. */
const DATE_FAULTS = ['CERT_NOT_YET_VALID', 'CERT_HAS_EXPIRED'];

interface ManagerAddress {
  readonly host: string;
  readonly port: number;
}

/**
 * Gets the root certificate of a cluster that this host is to join. A manager shows it in the TLS handshake, behind
 * its own: see `tlsServerOptions`. Nothing else that it says there is believed. Who trusts the root knows managers
 * by it from then on, with `tlsClientOptions`.
 *
 * @param digest - SHA-256 of the root certificate, as the join token names it: 32 bytes.
 * @returns PEM
 * @throws {HttpError} UNREACHABLE or TIMED_OUT if no manager answers, BAD_REPLY if it has another root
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
  // The first sentence in swarmkit's words, `ca/certificates.go`.
  throw new HttpError(
    { code: 'BAD_REPLY' },
    `remote CA does not match fingerprint. Expected: ${expected.toString('hex')}. The join token is of another cluster than ${nameOf(manager)}`,
  );
}

/**
 * Explains a handshake that failed for the dates of a manager's certificates. The dates serve the message alone.
 *
 * @returns undefined if `error` has another cause, or the manager does not answer any more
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
  for (const { validFromDate, validToDate } of certificates) {
    if (now < validFromDate) {
      const behind = shortDuration(validFromDate.getTime() - now.getTime());
      return `${start}, and the manager's certificate is valid from ${validFromDate.toISOString()}. This clock is more than ${behind} behind the manager's: set the clock`;
    }
    if (now > validToDate) {
      return `${start}, and the manager's certificate has expired at ${validToDate.toISOString()}. If this clock is ahead, set the clock`;
    }
  }
  return undefined;
}

/** Reads the certificates of a manager's handshake, without checking them. */
async function certificatesOf(
  manager: ManagerAddress,
  timeoutMs: number,
): Promise<readonly X509Certificate[]> {
  const socket = connect({
    ...manager,
    servername: ROLE_UNITS.manager,
    minVersion: 'TLSv1.2',
    rejectUnauthorized: false, // the caller decides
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

/** All certificates that came, in their order: Node does not look whether each has issued the one before. */
function shownBy(socket: TLSSocket): X509Certificate[] {
  const certificates: X509Certificate[] = []; // BOUNDED by OpenSSL: a chain has 100 KB at most
  let certificate = socket.getPeerX509Certificate();
  for (; certificate !== undefined; certificate = certificate.issuerCertificate) {
    certificates.push(certificate);
  }
  return certificates;
}
