import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { type Log, SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import { certificateMaker } from '../../../src/io/pki/certificate-maker.ts';
import { type TlsIdentity, TlsIdentityFile } from '../../../src/io/pki/tls-identity.ts';
import { NodeCertificate } from '../../../src/node/files/node-certificate.ts';
import { validityFrom } from '../../../src/protocol/pki/certificate-life.ts';
import type { NodeIdentity } from '../../../src/protocol/pki/node-identity.ts';
import type { CertificateAssignment } from '../../../src/protocol/session-protocol.ts';
import { FakeTime } from '../../support/manager/manager-lab.ts';
import { TestAuthority } from '../../support/manager/tls-manager.ts';
import { Transcript } from '../../support/transcript.ts';

const SECOND_MS = 1_000;
const HOUR_MS = 3_600_000;
const WORKER: NodeIdentity = { clusterId: 'cluster', nodeId: 'node1', role: 'worker' };

const present = await TestAuthority.make();
const next = await TestAuthority.make();

/** Returns the certificate assignment that a leader with the CA `authority` sends. */
function assignment(
  authority: TestAuthority,
  role: NodeIdentity['role'] = 'worker',
): CertificateAssignment {
  return { role, issuerPublicKey: authority.publicKey, trust: authority.root.certificate };
}

/**
 * Node certificate with a fake manager, and a fake clock that starts when the certificate was
 * issued.
 */
class Lab {
  readonly time = new FakeTime();
  /** Recorded events: `asked`, `changed` and log messages. */
  readonly told = new Transcript<string>();
  /** CA that signs renewed certificates. */
  authority = present;
  role: NodeIdentity['role'] = 'worker';
  isReachable = true;
  /** Lead of the leader's clock. */
  leadMs = 0;
  readonly path: string;
  readonly certificate: NodeCertificate;

  readonly scope: Scope;

  private constructor(path: string, identity: TlsIdentity) {
    this.path = path;
    const { notBeforeMs } = certificateMaker().read(identity.certificate);
    this.time.setClock(notBeforeMs + HOUR_MS - this.time.epochMs());
    const tell = (_: object, message: string): void => this.told.add(message);
    const log: Log = { ...SILENT_LOG, info: tell, warn: tell, error: tell };
    this.scope = new Scope({ clock: this.time, schedule: this.time.schedule, log });
    this.certificate = new NodeCertificate(
      {
        scope: this.scope,
        random: { next: () => 0, bytes: (length) => new Uint8Array(length) },
        file: new TlsIdentityFile(path),
        renew: async ({ certificateRequest }) => {
          this.told.add('asked');
          if (!this.isReachable) throw new Error('no manager answers');
          const identity = { ...WORKER, role: this.role };
          const validity = validityFrom(this.time.epochMs() + this.leadMs, HOUR_MS);
          return {
            certificate: await this.authority.issue(certificateRequest, identity, validity),
            trust: this.authority.root.certificate,
          };
        },
        changed: () => this.told.add('changed'),
      },
      identity,
    );
  }

  static async start(t: Test): Promise<Lab> {
    const path = join(t.testdir(), 'certificate.json');
    const lab = new Lab(path, await present.identify(WORKER));
    t.teardown(() => lab.scope.close());
    return lab;
  }

  /** Waits for the event `last`, and returns the events since the previous call. */
  async until(last: string): Promise<readonly string[]> {
    const start = this.#seen;
    await this.told.until((item) => item === last, start);
    this.#seen = this.told.all.length;
    return this.told.all.slice(start);
  }
  #seen = 0;

  /** Applies an assignment and asserts that the assignment causes no renewal. */
  async expectNothing(t: Test, told: CertificateAssignment): Promise<void> {
    this.certificate.expect(told);
    const marker = await present.identify(WORKER);
    await this.certificate.replace(marker); // Runs after all earlier steps.
    t.same(await this.until('changed'), ['changed']);
  }
}

const FAILED = 'certificate cannot be renewed yet';
const RENEWED = ['asked', 'changed', 'certificate renewed'];

test('a node certificate is renewed with a new key after a tenth of its lifetime', async (t) => {
  const lab = await Lab.start(t);
  const { identity, owner, description } = lab.certificate;
  t.same(owner, WORKER);
  t.match(description, {
    trustRoot: present.root.certificate,
    issuerPublicKey: present.publicKey,
  });
  await lab.time.advance(HOUR_MS / 10 - 10 * SECOND_MS);
  t.same(lab.told.all, []);
  await lab.time.advance(20 * SECOND_MS);
  t.same(await lab.until('certificate renewed'), RENEWED);
  t.not(lab.certificate.identity.key, identity.key);
  t.not(lab.certificate.identity.certificate, identity.certificate);
});

test('each renewal plans the next, and a success resets the backoff', async (t) => {
  const lab = await Lab.start(t);
  for (const round of [1, 2, 3]) {
    lab.isReachable = false;
    const { notAfterMs } = lab.certificate.validity;
    await lab.time.advance(HOUR_MS / 10);
    t.same(await lab.until(FAILED), ['asked', FAILED], `round ${round}`);
    lab.isReachable = true;
    await lab.time.advance(5 * SECOND_MS);
    t.same(await lab.until('certificate renewed'), RENEWED);
    t.equal(lab.certificate.validity.notAfterMs - notAfterMs, HOUR_MS / 10 + 5 * SECOND_MS);
    t.same(await new TlsIdentityFile(lab.path).read(), lab.certificate.identity);
  }
});

test('a certificate from a new join is renewed by its own lifetime', async (t) => {
  const lab = await Lab.start(t);
  const validity = validityFrom(lab.time.epochMs(), HOUR_MS / 2);
  await lab.certificate.replace(await present.identify(WORKER, validity));
  await lab.time.advance(HOUR_MS / 20);
  t.same(await lab.until('certificate renewed'), ['changed', ...RENEWED]);
});

test('a node certificate is renewed immediately when the leader assigns another role or CA', async (t) => {
  const lab = await Lab.start(t);
  await lab.expectNothing(t, assignment(present));
  lab.role = 'manager';
  lab.certificate.expect(assignment(present, 'manager'));
  t.same(await lab.until('certificate renewed'), RENEWED);
  t.equal(lab.certificate.owner.role, 'manager');

  lab.authority = next;
  lab.certificate.expect({ ...assignment(next, 'manager'), trust: present.root.certificate });
  t.same(await lab.until('certificate renewed'), RENEWED);
  t.equal(lab.certificate.description.issuerPublicKey, next.publicKey);
  lab.certificate.expect(assignment(next, 'manager'));
  await lab.scope.close();
  t.same(lab.told.all.slice(-3), RENEWED, 'a matching assignment causes no further renewal');
});

test('a node trusts a new root CA without renewing its own certificate', async (t) => {
  const lab = await Lab.start(t);
  const { certificate, key, trust } = lab.certificate.identity;
  const both = `${trust}\n${next.root.certificate}`;
  lab.certificate.expect({ ...assignment(present), trust: both });
  t.same(await lab.until('changed'), ['changed']);
  t.same(lab.certificate.identity, { certificate, key, trust: both });
  t.same(await new TlsIdentityFile(lab.path).read(), { certificate, key, trust: both });
});

test('a failed certificate renewal is retried with exponential backoff', async (t) => {
  const lab = await Lab.start(t);
  const before = lab.certificate.identity;
  lab.isReachable = false;
  lab.role = 'manager';
  lab.certificate.expect(assignment(present, 'manager'));
  t.same(await lab.until(FAILED), ['asked', FAILED]);
  for (const waitMs of [5, 10, 20, 40].map((seconds) => seconds * SECOND_MS)) {
    lab.certificate.expect(assignment(present, 'manager')); // Every assignment update repeats this.
    await lab.time.advance(waitMs - 1);
    t.same(lab.told.all.at(-1), FAILED, `not before ${waitMs} ms`);
    await lab.time.advance(1);
    t.same(await lab.until(FAILED), ['asked', FAILED]);
  }
  t.same(lab.certificate.identity, before);
  lab.isReachable = true;
  await lab.time.advance(80 * SECOND_MS);
  t.same(await lab.until('certificate renewed'), RENEWED);
  t.equal(lab.certificate.owner.role, 'manager');
});

test('a node’s certificate and key are saved in a file that only the owner may read', async (t) => {
  const lab = await Lab.start(t);
  lab.authority = next;
  lab.certificate.expect(assignment(next));
  await lab.until('certificate renewed');
  const { identity } = lab.certificate;
  t.same(await new TlsIdentityFile(lab.path).read(), identity);
  t.same(JSON.parse(await readFile(lab.path, 'utf8')), { version: 1, ...identity });
  t.equal((await stat(lab.path)).mode & 0o777, 0o600);
  const other = await next.identify(WORKER);
  await lab.certificate.replace(other);
  t.same(await new TlsIdentityFile(lab.path).read(), other);
});

test('a node requests no more certificate renewals after close()', async (t) => {
  const lab = await Lab.start(t);
  await lab.scope.close();
  lab.certificate.expect(assignment(present, 'manager'));
  await lab.time.advance(HOUR_MS);
  await lab.scope.close();
  t.same(lab.told.all, []);
});

test('a certificate is renewed whenever a step of the clock makes it invalid', async (t) => {
  const lab = await Lab.start(t);
  for (const hours of [9_000, -9_000, -5, 5]) {
    lab.time.setClock(hours * HOUR_MS);
    await lab.time.advance(10 * SECOND_MS);
    t.same(await lab.until('certificate renewed'), RENEWED);
    t.ok(lab.certificate.isValid);
  }
});

test('a leader with a wrong clock does not replace a valid certificate', async (t) => {
  for (const hours of [9_000, -9_000]) {
    const lab = await Lab.start(t);
    const { identity } = lab.certificate;
    lab.leadMs = hours * HOUR_MS;
    await lab.time.advance(HOUR_MS / 10);
    t.same(await lab.until(FAILED), ['asked', FAILED]);
    t.equal(lab.certificate.identity, identity);
  }
});

test('a host whose clock runs ahead renews its certificate at most every 5 minutes', async (t) => {
  const lab = await Lab.start(t);
  lab.leadMs = -HOUR_MS / 2;
  await lab.time.advance(HOUR_MS / 10);
  await lab.until('certificate renewed');
  const { notAfterMs } = lab.certificate.validity;
  await lab.time.advance(299 * SECOND_MS);
  lab.certificate.expect({ ...assignment(present), trust: next.root.certificate });
  t.same(await lab.until('changed'), ['changed'], 'no renewal precedes this change');
  await lab.time.advance(SECOND_MS);
  await lab.until('certificate renewed');
  t.equal(lab.certificate.validity.notAfterMs - notAfterMs, 300 * SECOND_MS);
});
