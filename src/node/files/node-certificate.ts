import type { Random } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';
import type { Serial } from '../../core/serial.ts';
import { issuerOf, newCertificateRequest } from '../../io/pki/node-key.ts';
import { readCertificates } from '../../io/pki/pem.ts';
import type { TlsIdentity, TlsIdentityFile } from '../../io/pki/tls-identity.ts';
import { renewalAtMs, renewalRetryMs, type Validity } from '../../pki/certificate-life.ts';
import { identityOf, type NodeIdentity } from '../../pki/node-identity.ts';
import type {
  CertificateAssignment,
  CertificateRequest,
  CertificateResponse,
  NodeTls,
} from '../../protocol/session-protocol.ts';

export interface NodeCertificateDeps {
  readonly scope: Scope;
  readonly random: Random;
  readonly file: TlsIdentityFile;
  readonly renew: (request: CertificateRequest) => Promise<CertificateResponse>;
  /** Called when the certificate or the trusted root CAs change. */
  readonly changed: () => void;
}

/** Saved TLS certificate of this node, renewed before it expires or as the leader requires. */
export class NodeCertificate {
  readonly #deps: NodeCertificateDeps;
  #identity: TlsIdentity;
  /** Role, issuer and trusted CAs that the leader last required for this node's certificate. */
  #assignment: CertificateAssignment | undefined;
  /** Parts of `#identity`. Parsing takes milliseconds, and each status and assignment needs them. */
  #parsed: { owner?: NodeIdentity; description?: NodeTls; validity?: Validity } = {};
  #cancel = (): void => {};
  #requestedAtMs = -Infinity;
  #failures = 0;
  readonly #changes: Serial;

  constructor(deps: NodeCertificateDeps, identity: TlsIdentity) {
    this.#deps = deps;
    this.#identity = identity;
    this.#changes = deps.scope.serial();
    this.#planRenewal();
  }

  get identity(): TlsIdentity {
    return this.#identity;
  }

  get owner(): NodeIdentity {
    this.#parsed.owner ??= ownerOf(this.#identity);
    return this.#parsed.owner;
  }

  /** Issuer and trusted root CAs, as reported to the managers. */
  get description(): NodeTls {
    this.#parsed.description ??= descriptionOf(this.#identity);
    return this.#parsed.description;
  }

  get validity(): Validity {
    this.#parsed.validity ??= validityOf(this.#identity);
    return this.#parsed.validity;
  }

  /**
   * Renews this node's certificate in the background if the leader requires another role or issuer.
   * After a failed renewal, only a changed requirement skips the retry delay.
   */
  expect(assignment: CertificateAssignment): void {
    this.#enqueue(async () => {
      const { role, issuerPublicKey, trust } = assignment;
      const hasChanged =
        role !== this.#assignment?.role || issuerPublicKey !== this.#assignment.issuerPublicKey;
      this.#assignment = assignment;
      const isMatching =
        this.owner.role === role && this.description.issuerPublicKey === issuerPublicKey;
      if (trust !== this.#identity.trust) await this.#keep({ ...this.#identity, trust });
      if (!isMatching && (hasChanged || this.#failures === 0)) await this.#renew();
    });
  }

  /** Installs a certificate that was obtained elsewhere, for example by rejoining the cluster. */
  async replace(identity: TlsIdentity): Promise<void> {
    await this.#changes.run(async () => {
      await this.#keep(identity);
      this.#failures = 0;
      this.#planRenewal();
    });
  }

  async #renew(): Promise<void> {
    const { log, clock, isClosed } = this.#deps.scope;
    if (isClosed) return;
    this.#requestedAtMs = clock.epochMs();
    try {
      const { key, request } = await newCertificateRequest();
      const { certificate, trust } = await this.#deps.renew({ certificateRequest: request });
      await this.#keep({ certificate, key, trust });
      this.#failures = 0;
      log.info({ notAfter: new Date(this.validity.notAfterMs) }, 'certificate renewed');
    } catch (error) {
      this.#failures += 1;
      log.warn({ error: String(error) }, 'certificate cannot be renewed yet');
    }
    this.#planRenewal();
  }

  async #keep(identity: TlsIdentity): Promise<void> {
    await this.#deps.file.keep(identity);
    this.#identity = identity;
    this.#parsed = {};
    this.#deps.changed();
  }

  #planRenewal(): void {
    this.#cancel();
    const { scope, random } = this.#deps;
    const nowMs = scope.clock.epochMs();
    const atMs =
      this.#failures === 0
        ? renewalAtMs(this.validity, random, this.#requestedAtMs)
        : nowMs + renewalRetryMs(this.#failures, this.validity, random);
    const waitMs = Math.max(0, atMs - nowMs);
    this.#cancel = scope.after(waitMs, () => this.#enqueue(() => this.#renew()));
  }

  #enqueue(step: () => Promise<void>): void {
    this.#changes.run(step).catch((error: unknown) => {
      this.#deps.scope.log.error({ error: String(error) }, 'cannot update the certificate');
    });
  }
}

function ownerOf(identity: TlsIdentity): NodeIdentity {
  const [certificate] = readCertificates(identity.certificate);
  const owner = identityOf(certificate?.toLegacyObject().subject ?? {});
  if (owner !== undefined) return owner;
  throw new Error('Cannot use the certificate of this node: it names no node');
}

function descriptionOf(identity: TlsIdentity): NodeTls {
  const { subject, publicKey } = issuerOf(identity);
  return { trustRoot: identity.trust, issuerSubject: subject, issuerPublicKey: publicKey };
}

function validityOf(identity: TlsIdentity): Validity {
  const [certificate] = readCertificates(identity.certificate);
  return {
    notBeforeMs: certificate?.validFromDate.getTime() ?? 0,
    notAfterMs: certificate?.validToDate.getTime() ?? 0,
  };
}
