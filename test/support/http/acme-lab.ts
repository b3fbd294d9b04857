// Manager with a test clock, a simulated CA and simulated checks of names.

import type { Test } from 'tap';
import { acmePart } from '../../../src/features/http/manager/acme-part.ts';
import { certificateWarnings } from '../../../src/features/http/manager/certificate-status.ts';
import { PARTS } from '../../../src/features/manager-parts.ts';
import {
  type AcmeClient,
  AcmeError,
  type AcmeProblem,
  type NameCheck,
  type NameSighting,
  type RenewalAdvice,
} from '../../../src/protocol/pki/acme.ts';
import { FAKE_CERTIFICATES } from '../manager/fake-certificates.ts';
import { describeHost, FakeAgent } from '../manager/manager-agent.ts';
import { change } from '../manager/manager-cluster.ts';
import { ManagerLab, serviceSpec } from '../manager/manager-lab.ts';

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;
export const CLOSED: AcmeProblem = { type: 'connection', detail: 'refused', outcome: 'invalid' };

/** Simulated CA. A certificate is one line of JSON with its facts. */
class FakeCa implements AcmeClient {
  readonly orders: { host: string; directory: string; atMs: number; isOpen: boolean }[] = [];
  readonly contacts: (string | undefined)[] = [];
  /** Certificate that each order replaces. */
  readonly replaced: (string | undefined)[] = [];
  /** Session of each registration. */
  readonly registrations: object[] = [];
  /** Time of each request for advice. */
  readonly askedAtMs: number[] = [];
  advice: RenewalAdvice | undefined;
  lifeMs = 90 * DAY_MS;
  /** Runs after the CA has handled a step, and may fail it or hold its answer. */
  onStep: (step: string, host: string) => AcmeProblem | Promise<undefined> | undefined = () =>
    undefined;
  nowMs = (): number => 0;
  #keys = 0;

  newKey: AcmeClient['newKey'] = async () => {
    this.#keys += 1;
    return { key: `PRIVATE KEY ${this.#keys}`, thumbprint: `thumbprint-${this.#keys}` };
  };
  register: AcmeClient['register'] = async (session, email) => {
    const { directory } = session;
    this.registrations.push(session);
    this.contacts.push(email);
    await this.#answer('register', '');
    return `${directory}/account`;
  };
  order: AcmeClient['order'] = async ({ directory }, host, replaced) => {
    this.replaced.push(replaced);
    const number = this.orders.push({ host, directory, atMs: this.nowMs(), isOpen: true }) - 1;
    await this.#answer('order', host);
    return String(number);
  };
  findOrder: AcmeClient['findOrder'] = async (_, host) => {
    const number = this.orders.findIndex((one) => one.host === host && one.isOpen);
    return number < 0 ? undefined : String(number);
  };
  advance: AcmeClient['advance'] = async (_, { host, url }) => {
    const order = this.orders[Number(url)];
    if (order?.host !== host) throw new RangeError(`No order ${url} is for ${host}`);
    order.isOpen = false;
    await this.#answer('advance', host);
    return { chain: bundle([host], this.nowMs(), this.lifeMs) };
  };
  renewalAdvice: AcmeClient['renewalAdvice'] = async () => {
    this.askedAtMs.push(this.nowMs());
    await this.#answer('advice', '');
    return this.advice;
  };

  async #answer(step: string, host: string): Promise<void> {
    const problem = await this.onStep(step, host);
    if (problem !== undefined) throw new AcmeError(problem);
  }

  get hosts(): string[] {
    return this.orders.map(({ host }) => host);
  }
}

/** Simulated view of the leader on the host names. */
class FakeNames {
  readonly checked: string[] = [];
  see: (host: string) => NameSighting | Promise<NameSighting> = () => ({
    addresses: [],
    answer: 'none',
  });

  check: NameCheck = async (host) => {
    this.checked.push(host);
    return this.see(host);
  };
}

function bundle(names: readonly string[], notBeforeMs: number, lifeMs: number): string {
  return JSON.stringify({ names, notBeforeMs, notAfterMs: notBeforeMs + lifeMs });
}

/** Starts a cluster of two nodes, with the hosts as routes. Only the first node gets a proxy. */
export async function startAcmeLab(t: Test, ...hosts: string[]) {
  const ca = new FakeCa();
  const names = new FakeNames();
  const readSite = (pem: string) => JSON.parse(pem.replace(/\n.*/s, ''));
  const readOwn = (pem: string) => ({ certificate: readSite(pem), isPlainPem: true });
  const deps = {
    parts: [...PARTS, acmePart(ca, names.check)],
    certificates: { ...FAKE_CERTIFICATES, readSite, readOwn },
  };
  const lab = await ManagerLab.start({ deps });
  t.teardown(() => lab.stop());
  const { time } = lab;
  ca.nowMs = () => time.epochMs();
  const agents = [await FakeAgent.join(lab, 'edge'), await FakeAgent.join(lab, 'inner')] as const;
  const [edge, inner] = agents;
  const labels = (names: string[]) => ({
    Labels: { 'weft.runtime': 'process', 'weft.http': names.map((one) => `${one}:80`).join() },
  });
  await lab.post('/services/create', serviceSpec('shop', 0, labels(hosts)));
  const confirm = async (): Promise<void> => {
    const proxy = edge.assignments?.services.find(({ httpProxy }) => httpProxy)?.httpProxy;
    const acmeThumbprint = proxy?.thumbprint ?? 'none';
    await edge.report([], { description: { ...describeHost('edge'), acmeThumbprint } });
    await time.advance(5_000);
  };
  const enable = async (settings: object = { Email: 'ops@example.com' }): Promise<void> => {
    const body = { Runtime: 'process', Constraints: ['node.hostname==edge'], ...settings };
    t.has(await lab.post('/weft/http/enable', body), { status: 200 });
    await time.advance(2_000);
  };
  return {
    ca,
    names,
    lab,
    time,
    edge,
    inner,
    enable,
    confirm,
    route: (...names: string[]) => change(lab, 'shop', labels(names)),
    async serve(): Promise<void> {
      await enable();
      await confirm();
    },
    async newLeader(): Promise<void> {
      await lab.restartManager();
      for (const agent of agents) await agent.connect();
      await time.advance(5_000);
    },
    /** Moves the wall clock, and waits until the leader has noticed that. */
    async skip(ms: number): Promise<void> {
      time.setClock(ms - 11 * MINUTE_MS);
      await time.advance(11 * MINUTE_MS);
    },
    async own(Name: string, names: string[], fromMs: number, lifeMs: number): Promise<string> {
      const Data = btoa(bundle(names, time.epochMs() + fromMs, lifeMs));
      const Labels = { 'weft.certificate': 'true' };
      const { body } = await lab.post('/secrets/create', { Name, Data, Labels });
      await time.advance(1_000);
      return body.ID;
    },
    async status(host: string) {
      const { Routes } = (await lab.get('/weft/http')).body;
      return Routes.find(({ Route }: { Route: string }) => Route === host).Certificate;
    },
    /** Returns the ID of the certificate that the proxy's node has for a host. */
    served(host: string): string | undefined {
      const { services = [], contents = [] } = edge.assignments ?? {};
      const route = services
        .flatMap(({ http }) => http?.routes ?? [])
        .find((one) => one.host === host);
      return contents.find(({ id }) => id === route?.certificateId)?.id;
    },
    warnings: () => certificateWarnings(lab.manager.state, time.epochMs()),
  };
}
