import type { Clock, Log, Random } from '../../core/capabilities.ts';
import { issuerOf, newCertificateRequest } from '../../io/pki/node-key.ts';
import { readCertificates } from '../../io/pki/pem.ts';
import type { TlsIdentity, TlsIdentityFile } from '../../io/pki/tls-identity.ts';
import { systemSchedule } from '../../io/system.ts';
import type { Schedule } from '../../manager/orchestration/reconcile-pass.ts';
import type {
  CertificateAssignment,
  CertificateRequest,
  CertificateResponse,
  NodeTls,
} from '../../manager/protocol/session-protocol.ts';
import { renewalAtMs, renewalRetryMs, type Validity } from '../../pki/certificate-life.ts';
import { identityOf, type NodeIdentity } from '../../pki/node-identity.ts';

/** What {@link NodeCertificate} works with. */
export interface NodeCertificateDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly file: TlsIdentityFile;
  /** Asks a manager for the next one. */
  readonly renew: (request: CertificateRequest) => Promise<CertificateResponse>;
  /** There is another one, or another root to trust. */
  readonly changed: () => void;
  /** Without it, the system's. */
  readonly schedule?: Schedule;
}

/** What this node proves itself with: kept on disk, and renewed before it expires or when a manager says so. */
export class NodeCertificate {
  readonly #deps: NodeCertificateDeps;
  #identity: TlsIdentity;
  /** What a manager has said last. */
  #wish: CertificateAssignment | undefined;
  /** The identity that was last found to match the wish. Parsing certificates takes milliseconds. */
  #fit: TlsIdentity | undefined;
  #cancel = (): void => {};
  #askedAtMs = -Infinity;
  #failures = 0;
  #isClosed = false;
  /** What is worked off one after the other. */
  #work: Promise<void> = Promise.resolve();

  constructor(deps: NodeCertificateDeps, identity: TlsIdentity) {
    this.#deps = deps;
    this.#identity = identity;
    this.#planRenewal();
  }

  /** For connections that begin now. */
  get identity(): TlsIdentity {
    return this.#identity;
  }

  /** Who it says that this node is. */
  get owner(): NodeIdentity {
    const [certificate] = readCertificates(this.#identity.certificate);
    const owner = identityOf(certificate?.toLegacyObject().subject ?? {});
    if (owner !== undefined) return owner;
    throw new Error('Cannot use the certificate of this node: it names no node');
  }

  /** What managers and people are told of it. */
  get description(): NodeTls {
    const { subject, publicKey } = issuerOf(this.#identity);
    return { trustRoot: this.#identity.trust, issuerSubject: subject, issuerPublicKey: publicKey };
  }

  /** From when to when it counts. */
  get validity(): Validity {
    const [certificate] = readCertificates(this.#identity.certificate);
    return {
      notBeforeMs: certificate?.validFromDate.getTime() ?? 0,
      notAfterMs: certificate?.validToDate.getTime() ?? 0,
    };
  }

  /**
   * A manager has said how the certificate is to be: one that is not is renewed at once. Returns at once, too. What is
   * said again, as with all that changes in a cluster, is no reason to ask earlier than planned after a failure.
   */
  expect(wish: CertificateAssignment): void {
    this.#inTurn(async () => {
      const { role, issuerPublicKey, trust } = wish;
      const isNews = role !== this.#wish?.role || issuerPublicKey !== this.#wish.issuerPublicKey;
      this.#wish = wish;
      const isFit =
        (!isNews && this.#fit === this.#identity) ||
        (this.owner.role === role && issuerOf(this.#identity).publicKey === issuerPublicKey);
      this.#fit = isFit ? this.#identity : undefined;
      if (trust !== this.#identity.trust) await this.#keep({ ...this.#identity, trust });
      if (!isFit && (isNews || this.#failures === 0)) await this.#renew();
    });
  }

  /** Takes another one that was not asked for here. */
  async replace(identity: TlsIdentity): Promise<void> {
    const done = this.#work.then(async () => {
      await this.#keep(identity);
      this.#failures = 0;
      this.#planRenewal();
    });
    this.#work = done.catch(() => {});
    await done;
  }

  /** Plans nothing more. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancel();
    await this.#work;
  }

  async #renew(): Promise<void> {
    if (this.#isClosed) return;
    const { log, clock, renew } = this.#deps;
    this.#askedAtMs = clock.epochMs();
    try {
      const { key, request } = await newCertificateRequest();
      const { certificate, trust } = await renew({ certificateRequest: request });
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
    this.#deps.changed();
  }

  #planRenewal(): void {
    this.#cancel();
    if (this.#isClosed) return;
    const { clock, random, schedule = systemSchedule } = this.#deps;
    const nowMs = clock.epochMs();
    const atMs =
      this.#failures === 0
        ? renewalAtMs(this.validity, random, this.#askedAtMs)
        : nowMs + renewalRetryMs(this.#failures, this.validity, random);
    const waitMs = Math.max(0, atMs - nowMs);
    this.#cancel = schedule(clock.nowMs() + waitMs, () => this.#inTurn(() => this.#renew()));
  }

  #inTurn(step: () => Promise<void>): void {
    this.#work = this.#work.then(step).catch((error: unknown) => {
      this.#deps.log.error({ error: String(error) }, 'a step with the certificate failed');
    });
  }
}
