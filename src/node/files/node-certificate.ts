import type { Random } from '../../core/capabilities.ts';
import { operationFailed } from '../../core/coded-error.ts';
import type { Scope } from '../../core/scope.ts';
import type { Serial } from '../../core/serial.ts';
import { issuerOf, newCertificateRequest } from '../../io/pki/node-key.ts';
import { readCertificates } from '../../io/pki/pem.ts';
import type { TlsIdentity, TlsIdentityFile } from '../../io/pki/tls-identity.ts';
import {
  isValidAt,
  RENEWAL_PAUSE_MS,
  renewalDelayMs,
  renewalRetryMs,
  type Validity,
} from '../../protocol/pki/certificate-life.ts';
import { identityOf, type NodeIdentity } from '../../protocol/pki/node-identity.ts';
import type {
  CertificateAssignment,
  CertificateRequest,
  CertificateResponse,
  NodeTls,
} from '../../protocol/session-protocol.ts';

/** Interval between checks whether a step of the wall clock has made the certificate invalid. */
const DATE_CHECK_MS = 10_000;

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
  /** Time of the last request for a certificate, on the monotonic clock. */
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

  /** False if the certificate has expired or is not valid yet, by this host's clock. */
  get isValid(): boolean {
    return isValidAt(this.validity, this.#deps.scope.clock.epochMs());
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
    this.#requestedAtMs = clock.nowMs();
    try {
      const { key, request } = await newCertificateRequest();
      const { certificate, trust } = await this.#deps.renew({ certificateRequest: request });
      this.#requireNoWorse(validityOf({ certificate }));
      await this.#keep({ certificate, key, trust });
      this.#failures = 0;
      log.info({ notAfter: new Date(this.validity.notAfterMs) }, 'certificate renewed');
    } catch (error) {
      this.#failures += 1;
      log.warn({ error: String(error) }, 'certificate cannot be renewed yet');
    }
    this.#planRenewal();
  }

  /** Keeps a leader with a wrong clock from replacing a valid certificate by a useless one. */
  #requireNoWorse(next: Validity): void {
    if (!this.isValid || isValidAt(next, this.#deps.scope.clock.epochMs())) return;
    const [from, to] = [next.notBeforeMs, next.notAfterMs].map((ms) => new Date(ms).toISOString());
    throw operationFailed(
      `Cannot use a certificate for ${from} to ${to}: expected one that is valid now. Compare the clocks of this host and the leader`,
    );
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
    const nowMs = scope.clock.nowMs();
    if (this.#failures > 0) {
      this.#renewAt(nowMs + renewalRetryMs(this.#failures, this.validity, random));
      return;
    }
    const delayMs = renewalDelayMs(this.validity, random, scope.clock.epochMs());
    this.#renewAt(Math.max(nowMs + delayMs, this.#requestedAtMs + RENEWAL_PAUSE_MS));
  }

  /** Renews at a time of the monotonic clock, or as soon as the certificate becomes invalid. */
  #renewAt(atMs: number): void {
    const { scope } = this.#deps;
    const wasValid = this.isValid;
    const checkAtMs = Math.min(atMs, scope.clock.nowMs() + DATE_CHECK_MS);
    this.#cancel = scope.at(checkAtMs, () => {
      if (checkAtMs === atMs || (wasValid && !this.isValid)) this.#enqueue(() => this.#renew());
      else this.#renewAt(atMs);
    });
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
  throw operationFailed('Cannot use the certificate of this node: it names no node');
}

function descriptionOf(identity: TlsIdentity): NodeTls {
  const { subject, publicKey } = issuerOf(identity);
  return { trustRoot: identity.trust, issuerSubject: subject, issuerPublicKey: publicKey };
}

function validityOf(identity: Pick<TlsIdentity, 'certificate'>): Validity {
  const [certificate] = readCertificates(identity.certificate);
  return {
    notBeforeMs: certificate?.validFromDate.getTime() ?? 0,
    notAfterMs: certificate?.validToDate.getTime() ?? 0,
  };
}
