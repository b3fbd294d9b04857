// A site with the features that came with the third release: HTTP routes, an own certificate, one by
// ACME, and a container with a volume. The recorder stores it, and the upgrade test probes it.
import type { Test } from 'tap';
import { DockerEngine } from '../support/docker/docker-engine.ts';
import { BUSYBOX_IMAGE } from '../support/docker/docker-images.ts';
import { engineFlags } from '../support/docker/engine-hosts.ts';
import { Pebble } from '../support/http/pebble.ts';
import {
  createCertificateSecret,
  SITE_ROOT,
  siteCertificate,
} from '../support/http/site-certificates.ts';
import { SiteClient } from '../support/http/site-client.ts';
import type { Cluster } from '../support/lab/cluster.ts';
import type { LabHost } from '../support/lab/lab.ts';
import { runningTasks } from '../support/lab/services.ts';

const [OWN_HOST, ACME_HOST] = ['own.test', 'acme.test'];
const HOSTS = [OWN_HOST, ACME_HOST];
/** Validity of the certificates, which must not expire in a recorded state. */
const VALIDITY_SECONDS = 50 * 365 * 86_400;
const DEADLINE_MS = 120_000;
/** Server of a page in the volume, to which each task adds a line. */
const SERVER = ['sh', '-c', 'hostname >>/data/index.html && exec httpd -f -p 3000 -h /data'];

export interface ReleaseSite {
  /** Returns the flags with which the agent of a host must start. */
  flagsOf(host: LabHost): Readonly<Record<string, string>>;
  /** Checks that pages, certificates and objects are the same as at the start. */
  check(t: Test): Promise<void>;
}

/** Gives the cluster's last host an engine, creates the site, and waits until all hosts serve it. */
export async function createReleaseSite(
  t: Pick<Test, 'teardown'>,
  cluster: Cluster,
  outside: LabHost,
): Promise<ReleaseSite> {
  const { lab, manager, agents } = cluster;
  const last = agents.at(-1) ?? manager;
  const flagsOf = (host: LabHost) => (host === last.host ? engineFlags(lab, host) : {});
  const engine = await DockerEngine.start(lab, last.host);
  t.teardown(() => engine.stop());
  await last.stop();
  await last.start(flagsOf(last.host));
  const ca = await Pebble.start(t, lab, `ca${lab.hosts.length}`, {
    address: manager.host.address,
    validitySeconds: VALIDITY_SECONDS,
  });
  const notAfterMs = Date.now() + VALIDITY_SECONDS * 1_000;
  const { pem } = await siteCertificate([OWN_HOST], { notAfterMs });
  await createCertificateSecret(cluster, 'certificate', pem);
  await manager.weft(
    ...['service', 'create', '--detach', '--name', 'site', '--no-resolve-image'],
    ...['--http', HOSTS.map((host) => `${host}:3000`).join()],
    ...['--mount', 'source=pages,target=/data', BUSYBOX_IMAGE, ...SERVER],
  );
  const acme = ['--email', 'ops@example.com', ...ca.flags];
  await manager.weft('http', 'enable', '--detach', '--runtime', 'process', ...acme);

  const visits = agents.flatMap(({ host }) => {
    const client = new SiteClient(outside, host.address, { ca: SITE_ROOT + ca.root });
    t.teardown(() => client.close());
    return HOSTS.map((name) => ({ client, name, url: `https://${name}/` }));
  });
  const read = async () => ({
    pages: await Promise.all(
      visits.map(async ({ client, name, url }) => ({
        body: (await client.get(url, { headers: { connection: 'close' } })).body,
        serial: (await client.certificate(name)).serialNumber,
      })),
    ),
    orders: [...ca.orders],
    routes: await manager.api.json('GET', '/weft/http'),
    volumes: await manager.api.json('GET', '/weft/volumes'),
  });
  await runningTasks(cluster, 'weft-http', agents.length, DEADLINE_MS);
  await Promise.all(visits.map(({ client, url }) => client.until(url, 200, DEADLINE_MS)));
  const before = await read();
  return {
    flagsOf,
    async check(t) {
      t.hasStrict(await read(), before, 'the site has the same pages, certificates and volume');
      t.strictSame(ca.orders, before.orders, 'the leader orders no further certificate');
    },
  };
}
