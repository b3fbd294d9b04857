// Follows the guides install, monitoring, managers, production and security of docs/guide on one
// cluster, under traffic. `npm test -- --suite packages` runs this file.
import { readFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { parse } from 'yaml';
import { readGuide } from '../../support/guide-steps.ts';
import { instanceOf, LabPrometheus } from '../../support/lab/prometheus.ts';
import { CREATE, containersOf, GuideLab, refusal } from './guide-lab.ts';

const ALL = ['host1', 'host2', 'host3'];
const ENCRYPTION = 'weft status | grep Encrypts';

async function install(t: Test, lab: GuideLab): Promise<void> {
  await lab.follow(t, 'install.md').upTo();
  t.match(await lab.manager.sh(ENCRYPTION), 'per-network', 'a private address means plaintext');
  const subnet = "weft network inspect --format '{{(index .IPAM.Config 0).Subnet}}' ingress";
  t.equal(await lab.manager.sh(subnet), '10.79.0.0/24\n');
  await lab.manager.sh(`${CREATE} --name web --replicas 3 -p 8080:80 box sh /web`);
  t.same(await lab.hostsOf('web'), ALL);
}

async function monitoring(t: Test, lab: GuideLab): Promise<void> {
  const { upTo } = lab.follow(t, 'monitoring.md');
  const hosts = ALL.map((name) => lab.host(name));
  const metrics = `curl -fsS http://${instanceOf(lab.host('host2').host)}/metrics`;
  const before = await containersOf(hosts);
  await lab.serves(t, ALL, async () => {
    const [page] = /http:\S+/.exec(await upTo('weft dashboard'))!;
    t.match(await lab.manager.sh(`curl -fsS '${page}'`), /<title>/);
    t.match(await upTo('weft events'), /node create .*name=host3/);
    t.match(await upTo('weft flows'), /"service":"web"/);
    t.match(await refusal(lab.manager, metrics), /Failed to connect/, 'only loopback has metrics');
    t.match(await upTo('/metrics'), /^weft_\w+.* \d+$/m);
    await upTo();
  });
  t.same(await containersOf(hosts), before, 'the tasks survive the restarts');

  const guide = readGuide('monitoring.md');
  const [folder] = /\/usr\/share\/[\w/]+/.exec(guide)!;
  const read = (name: string) => readFileSync(lab.manager.pathOf(`${folder}/${name}`), 'utf8');
  const config = parse(read('prometheus.yml'));
  config.scrape_configs[0].static_configs[0].targets = hosts.map(({ host }) => instanceOf(host));
  const prometheus = new LabPrometheus(lab.lab, lab.client, { config, rules: read('alerts.yml') });
  await prometheus.scraped(hosts.length);
  await prometheus.evaluated();
  const ask = (query: string) => prometheus.get<{ result: unknown[] }>('query', { query });
  await t.resolves(ask(/```promql\n(.*)/.exec(guide)![1]!), 'Prometheus accepts the query');
  const { result } = await ask('count by (instance) (weft_cluster_managers)');
  t.equal(result.length, 1, 'one node reports on the cluster');
}

async function managers(t: Test, lab: GuideLab): Promise<void> {
  const { upTo } = lab.follow(t, 'managers.md');
  const hosts = ALL.map((name) => lab.host(name));
  const before = await containersOf(hosts);
  await lab.serves(t, ALL, async () => {
    await upTo('weft node promote');
    await lab.manager.until('test $(weft store status | grep -c Reachable) = 2');
    await upTo();
  });
  t.same(await containersOf(hosts), before, 'the same tasks run');

  await lab.manager.cutPower();
  await lab.untilNodes(/host1 Down.*Leader/s, lab.host('host2'));
  for (const name of ['host2', 'host3']) {
    await t.resolves(lab.host(name).sh(`weft network create by-${name}`), `${name} takes commands`);
  }
  await lab.manager.powerOn();
  await lab.untilThreeManagers();
  await lab.untilWebOn(t, /^host2 host[23] host3$/, "the lost leader's task is replaced");
}

async function production(t: Test, lab: GuideLab): Promise<void> {
  const { upTo } = lab.follow(t, 'production.md');
  const [host2, host3] = [lab.host('host2'), lab.host('host3')];
  const log = 'xargs </var/lib/docker/volumes/data/_data/log';
  await lab.manager.sh(`${CREATE} --name db --constraint node.hostname==host2 \
    --stop-grace-period 30s --mount src=data,dst=/data box sh /db`);
  await lab.serves(t, ['host1', 'host3'], async () => {
    await upTo('systemctl reboot');
    await lab.untilNodes(/host2 Shutting down/);
    await host2.finishReboot(() => lab.untilNodes(/host2 Down/));
    await lab.untilThreeManagers();
  });
  await host2.until('docker ps | grep db.1');
  t.equal(await host2.until(`${log} | grep 'stop start'`), 'start stop start\n');
  await lab.untilWebOn(t, /^host1 host[13] host3$/, 'the moved tasks stay');
  await lab.manager.sh('weft service rm db');

  await lab.serves(t, ALL, async () => {
    await upTo('--rebalance');
    await lab.untilWebOn(t, /^host1 host2 host3$/, 'weft spreads the tasks out');
    await upTo('--availability drain');
    t.same(await containersOf([host3]), [''], 'the drained node is empty');
    await upTo('--availability active');
    await lab.untilWebOn(t, /^host1 host2 host3$/, 'the active node gets a task');
  });
  await lab.serves(t, ['host1', 'host2'], () => upTo());
  t.equal(await lab.manager.sh('weft node ls --format {{.Hostname}}'), 'host1\nhost2\n');
  await host3.until('weft status | grep -i "no cluster"; test -z "$(pidof etcd)"');
}

async function security(t: Test, lab: GuideLab): Promise<void> {
  const { upTo } = lab.follow(t, 'security.md');
  const host3 = lab.host('host3');
  await lab.join(host3, 'manager');
  await lab.untilThreeManagers();
  await lab.untilWebOn(t, /^host1 host2 host3$/, 'the new manager gets a task');
  await lab.serves(t, ALL, async () => {
    await upTo('--encryption');
    for (const name of ALL) t.match(await lab.host(name).sh(ENCRYPTION), / all\n/, name);
    // This command fails unless the manager is locked.
    await upTo('weft unlock <');
  });
  await lab.manager.sh('rm /root/unlock-key.txt');

  const token = (await host3.sh('weft join-token --quiet worker')).trim();
  const secrets = 'weft ca | sha256sum; weft unlock-key --quiet; weft gossip key list --show-keys';
  const known = (await host3.sh(secrets)).match(/\S{24,}/g)!;
  await lab.serves(t, ['host1', 'host2'], async () => {
    t.match(await upTo('weft node ps'), /web\.\d/);
    t.equal(await upTo('weft node rm'), 'host3\n', 'the removal has no warning');
    await upTo();
  });
  const current = await lab.manager.sh(secrets);
  t.same(
    known.filter((secret) => current.includes(secret)),
    [],
    `all ${known.length} keys that the host knew are replaced`,
  );
  const join = `weft join --token ${token} ${lab.manager.host.address}`;
  t.match(await refusal(host3, join), /token/i, 'its token is void');
  await lab.untilWebOn(t, /^host1 host[12] host2$/, 'its task is replaced');
}

test('the guides to a new cluster', { timeout: 0 }, async (t) => {
  const lab = new GuideLab(t);
  await Promise.all(ALL.map((name) => lab.boot(name)));
  for (const guide of [install, monitoring, managers, production, security]) {
    if (t.passing()) await t.test(`${guide.name}.md`, { timeout: 0 }, (t) => guide(t, lab));
  }
});
