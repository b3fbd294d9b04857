import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import type { RequestListener } from 'node:http';
import { createServer, type Server } from 'node:https';
import { certificateMaker } from '../../../src/io/pki/certificate-maker.ts';
import { newCertificateRequest } from '../../../src/io/pki/node-key.ts';
import type { TlsIdentity } from '../../../src/io/pki/tls-identity.ts';
import type { Caller } from '../../../src/io/pki/tls-options.ts';
import { tlsServerOptions } from '../../../src/io/pki/tls-options.ts';
import type { CertificateMaker, RootAuthority } from '../../../src/protocol/pki/authority.ts';
import { type Validity, validityFrom } from '../../../src/protocol/pki/certificate-life.ts';
import type { NodeIdentity } from '../../../src/protocol/pki/node-identity.ts';
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';

/**
 * Returns a certificate maker that shifts each validity period to start at the real current time.
 * TLS checks the real clock, while a manager lab runs on a fake clock.
 */
export function currentCertificates(): CertificateMaker {
  const maker = certificateMaker();
  return {
    ...maker,
    newRoot: () => maker.newRoot(Date.now()),
    issue: ({ notBeforeMs, notAfterMs, ...order }, issuer) => {
      const shiftMs = validityFrom(Date.now(), 0).notBeforeMs - notBeforeMs;
      const validity = { notBeforeMs: notBeforeMs + shiftMs, notAfterMs: notAfterMs + shiftMs };
      return maker.issue({ ...order, ...validity }, issuer);
    },
  };
}

/** Request to a manager, with the TLS credentials to use. */
export interface TlsRequest {
  readonly host: string;
  readonly trust: Caller;
  readonly method: string;
  readonly path: string;
  readonly body?: unknown;
}

/** Result of a request to a manager. The status is 0 if no response arrived. */
export interface TlsAnswer {
  readonly status: number;
  readonly message?: string;
  readonly value?: unknown;
}

/** TLS client that calls managers from a lab host. */
export class TlsClient {
  readonly #child: ChildProcess;
  readonly #lines: Lines;

  private constructor(child: ChildProcess) {
    this.#child = child;
    this.#lines = new Lines(child);
  }

  static async start(lab: Lab, host: LabHost): Promise<TlsClient> {
    const script = new URL('./tls-client.ts', import.meta.url).pathname;
    const client = new TlsClient(lab.spawn(host, [process.execPath, script]));
    await client.#lines.until(/^ready$/);
    return client;
  }

  async ask(request: TlsRequest): Promise<TlsAnswer> {
    this.#child.stdin?.write(`${JSON.stringify(request)}\n`);
    return JSON.parse(await this.#lines.next()) as TlsAnswer;
  }
}

/** Test CA that signs certificates as a manager does. */
export class TestAuthority {
  readonly root: RootAuthority;
  readonly #maker = certificateMaker();

  private constructor(root: RootAuthority) {
    this.root = root;
  }

  static async make(): Promise<TestAuthority> {
    return new TestAuthority(await certificateMaker().newRoot(Date.now()));
  }

  /** Join token for this CA's cluster. */
  get token(): string {
    const digest = Buffer.from(this.#maker.read(this.root.certificate).digest).toString('hex');
    const digits = BigInt(`0x${digest}`).toString(36).padStart(50, '0');
    return `SWMTKN-1-${digits}-${'x'.repeat(25)}`;
  }

  /** Public key of the CA, in the format in which assignments name the expected issuer. */
  get publicKey(): string {
    return this.#maker.read(this.root.certificate).publicKey;
  }

  async issue(
    request: string,
    identity: NodeIdentity,
    validity: Validity = validityFrom(Date.now(), 3_600_000),
  ): Promise<string> {
    return await this.#maker.issue({ request, identity, ...validity }, this.root);
  }

  /** Creates a node's TLS identity: a key, a signed certificate, and the trust root. */
  async identify(identity: NodeIdentity, validity?: Validity): Promise<TlsIdentity> {
    const { key, request } = await newCertificateRequest();
    const certificate = await this.issue(request, identity, validity);
    return { certificate, key, trust: this.root.certificate };
  }

  /** Starts an HTTPS server with a manager certificate from this CA. */
  async serve(listener: RequestListener, host: string, port: number): Promise<Server> {
    const manager = { nodeId: 'manager', role: 'manager', clusterId: 'cluster' } as const;
    const server = createServer(tlsServerOptions(await this.identify(manager)), listener);
    server.listen(port, host);
    await once(server, 'listening');
    return server;
  }
}
