import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { certificateMaker } from '../../../src/io/pki/certificate-maker.ts';
import { newCertificateRequest } from '../../../src/io/pki/node-key.ts';
import type { TlsIdentity } from '../../../src/io/pki/tls-identity.ts';
import type {
  CertificateMaker,
  CertificateOrder,
  RootAuthority,
} from '../../../src/protocol/pki/authority.ts';
import type { NodeIdentity } from '../../../src/protocol/pki/node-identity.ts';

const HOUR_MS = 3_600_000;

/** Certificate maker that all tests of a file share, so they use only one thread. */
export const MAKER: CertificateMaker = certificateMaker();

/** Overrides for a test certificate. The default is a valid worker certificate. */
export interface NodeWish extends Partial<NodeIdentity> {
  /** Validity period in hours from now. Defaults to one hour before and after now. */
  readonly hours?: readonly [from: number, to: number];
}

/** Builds the order for a node certificate from a certificate signing request. */
export function orderOf(request: string, overrides: NodeWish = {}): CertificateOrder {
  const { nodeId = 'node1', role = 'worker', clusterId = 'cluster1', hours = [-1, 1] } = overrides;
  return {
    request,
    identity: { nodeId, role, clusterId },
    notBeforeMs: Date.now() + hours[0] * HOUR_MS,
    notAfterMs: Date.now() + hours[1] * HOUR_MS,
  };
}

/**
 * Creates a node's TLS identity: a key, a certificate signed by `issuer`, and `issuer` as trust
 * root.
 */
export async function identityFrom(
  issuer: RootAuthority,
  overrides?: NodeWish,
): Promise<TlsIdentity> {
  const { key, request } = await newCertificateRequest();
  const certificate = await MAKER.issue(orderOf(request, overrides), issuer);
  return { certificate, key, trust: issuer.certificate };
}

/** Key types, with their arguments for `openssl genpkey -algorithm`. */
const KEYS = {
  'P-256': 'EC -pkeyopt ec_paramgen_curve:P-256',
  'P-384': 'EC -pkeyopt ec_paramgen_curve:P-384',
  'P-521': 'EC -pkeyopt ec_paramgen_curve:P-521',
  secp256k1: 'EC -pkeyopt ec_paramgen_curve:secp256k1',
  'RSA-1024': 'RSA -pkeyopt rsa_keygen_bits:1024',
  'RSA-2048': 'RSA -pkeyopt rsa_keygen_bits:2048',
  Ed25519: 'ED25519',
} as const;
type KeyKind = keyof typeof KEYS;

/**
 * Working directory for Debian's `openssl`, the independent implementation that certificate tests
 * compare against.
 */
export class OpensslLab {
  readonly directory: string;

  constructor(directory: string = mkdtempSync(join(tmpdir(), 'weft-openssl-'))) {
    mkdirSync(directory, { recursive: true });
    this.directory = directory;
  }

  /**
   * Writes `files` to the directory and runs `openssl` there.
   *
   * @param command - Space-separated arguments. An argument cannot contain a space.
   * @throws {Error} with the output of `openssl` if the command fails
   */
  run(command: string, files: Readonly<Record<string, string>> = {}): string {
    for (const [name, text] of Object.entries(files)) this.write(name, text);
    const options = { cwd: this.directory, encoding: 'utf8', stdio: 'pipe' } as const;
    return execFileSync('openssl', command.split(' '), options);
  }

  write(name: string, text: string): void {
    writeFileSync(join(this.directory, name), text);
  }

  read(name: string): string {
    return readFileSync(join(this.directory, name), 'utf8');
  }

  /**
   * Returns the name of a private key file. Generates each key type only once, because RSA keys
   * take seconds.
   */
  key(kind: KeyKind): string {
    const file = `${kind}.key`;
    if (!existsSync(join(this.directory, file))) {
      this.run(`genpkey -out ${file} -algorithm ${KEYS[kind]}`);
    }
    return file;
  }

  /**
   * Creates a root CA with `openssl`.
   *
   * @param options - Options for `openssl req`, such as the subject and extensions.
   */
  root(kind: KeyKind, options: string = '-subj /CN=x'): RootAuthority {
    const key = this.key(kind);
    this.run(`req -x509 -days 400 -key ${key} -out root.pem ${options}`);
    return { certificate: this.read('root.pem'), key: this.read(key) };
  }

  remove(): void {
    rmSync(this.directory, { recursive: true });
  }
}
