// Runs the files and commands of docs/guide/sites.md and wireguard.md on the hosts that their
// comments name. Only the placeholders differ, and a process takes the place of nginx.
import { type Test, test } from 'tap';
import { readGuide, stepRunner, stepsOf } from '../../support/guide-steps.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost, type Output } from '../../support/lab/lab.ts';
import { SERVER_COMMAND } from '../../support/lab/services.ts';
import { addPublicHost, Site } from '../../support/lab/sites.ts';
import { GuideHost } from './guide-host.ts';

const CLOUDS = readGuide('sites.md');
const TUNNELS = readGuide('wireguard.md');
const WAIT_MS = 120_000;
const TRANSFER_BYTES = 8 * 1024 * 1024;
const PRIVATE_KEY = '/etc/wireguard/private.key';

/** Hosts of a cluster. The first is the manager, and the hub if there is one. */
type Hosts = readonly [GuideHost, GuideHost, GuideHost, ...GuideHost[]];
type Shell = (command: string) => Promise<Output>;

/** Returns a lab with a client on its internet, and a function that boots a host. */
function openLab(t: Test) {
  const lab = new Lab();
  const started: GuideHost[] = [];
  t.teardown(async () => {
    if (!t.passing()) for (const { name, log } of started) t.comment(name, log.slice(-8_000));
    await Promise.all(started.map((host) => host.close())).finally(() => lab.close());
  });
  const boot = async (labHost: LabHost): Promise<GuideHost> => {
    const host = await GuideHost.start(lab, labHost);
    started.push(host);
    return host;
  };
  const client = addPublicHost(lab, 'client', 200);
  const outside: Shell = (command) => lab.exec(client, ['sh', '-c', command]);
  return { lab, boot, outside };
}

async function outputOf(host: GuideHost, script: string): Promise<string> {
  return (await host.shell(script)).stdout.trim();
}

/** Fills the placeholders of a step for one host. */
async function fill(step: string, host: GuideHost, hosts: Hosts): Promise<string> {
  const publicKey = (of: GuideHost) => outputOf(of, `wg pubkey <${PRIVATE_KEY}`);
  const values: Record<string, () => string | Promise<string>> = {
    'SWMTKN-1-…': () => outputOf(hosts[0], 'weft join-token -q worker'),
    'nginx:alpine': () => `--runtime process ${SERVER_COMMAND.join(' ')}`,
    'Address = 192.168.200.2': () => `Address = 192.168.200.${hosts.indexOf(host) + 1}`,
    OWN_PRIVATE_KEY: () => outputOf(host, `cat ${PRIVATE_KEY}`),
    HUB_PUBLIC_KEY: () => publicKey(hosts[0]),
    OFFICE_PUBLIC_KEY: () => publicKey(hosts[1]),
    HOME_PUBLIC_KEY: () => publicKey(hosts[2]),
    FOURTH_PUBLIC_KEY: () => publicKey(hosts[3]!),
  };
  let filled = step;
  for (const [placeholder, value] of Object.entries(values)) {
    if (step.includes(placeholder)) filled = filled.replace(placeholder, await value());
  }
  return filled;
}

/** Runs a step on the hosts that its comment names, and joins their outputs. */
async function runStep(step: string, hosts: Hosts): Promise<Output> {
  const [, place = ''] = /# on (every host|every other host|\w+)/.exec(step) ?? [];
  const chosen = hosts.filter(({ name }, index) =>
    [name, 'every host', index === 0 ? 'hub' : 'every other host'].includes(place),
  );
  if (chosen.length === 0) throw new Error(`Expected a comment that names the hosts: ${step}`);
  const outputs = await Promise.all(
    chosen.map(async (host) => await host.shell(await fill(step, host, hosts))),
  );
  const all = (stream: keyof Output) => outputs.map((output) => output[stream]).join('');
  return { stdout: all('stdout'), stderr: all('stderr') };
}

function follow(t: Test, guide: string, hosts: Hosts) {
  const steps = stepsOf(guide);
  return { steps, upTo: stepRunner(t, steps, (step) => runStep(step, hosts)) };
}

function inTask([manager]: Hosts, { name }: GuideHost): Shell {
  return (command) => manager.shell(`weft service exec web.${name} ${command}`);
}

/** Waits until 40 connections in a row succeed, and reach the tasks of exactly these hosts. */
async function reaches(t: Test, shell: Shell, url: string, hosts: readonly GuideHost[]) {
  const curl = `curl -fs --fail-early --noproxy '*' -m 3 -H 'Connection: close' '${url}?[1-40]'`;
  const wanted = (await Promise.all(hosts.map((host) => host.nodeId()))).sort().join();
  const isReached = async () => {
    const { stdout } = await shell(curl).catch(() => ({ stdout: '' }));
    // The slot of a global service's task is its node.
    const nodes = new Set(stdout.match(/(?<="web\.)\w+/g));
    return [...nodes].sort().join() === wanted || undefined;
  };
  const what = `${url} leads to ${hosts.map(({ name }) => name).join(', ')}`;
  await eventually(what, isReached, WAIT_MS);
  t.pass(what);
}

/** Checks the service's name and VIP, a task's name and a large transfer, from a task. */
async function checkOverlay(t: Test, hosts: Hosts, from: GuideHost, to: GuideHost) {
  const shell = inTask(hosts, from);
  await reaches(t, shell, 'http://web/', hosts);
  const list = `weft service ps web.${to.name} --filter desired-state=running --no-trunc`;
  const task = await outputOf(hosts[0], `${list} --format '{{.Name}}.{{.ID}}'`);
  const download = `curl -fsS -D /dev/stderr http://${task}/download?bytes=${TRANSFER_BYTES}`;
  const { stdout, stderr } = await shell(`sh -c '${download} | sha256sum'`);
  t.match(stderr, `x-sha256: ${stdout.slice(0, 64)}`, `a large download from ${to.name} is intact`);
}

/** Checks that an outsider reaches the manager's published port, but not its cluster port. */
async function checkOutside(t: Test, outside: Shell, hosts: Hosts): Promise<void> {
  const { address } = hosts[0].host;
  await reaches(t, outside, `http://${address}:8080/`, hosts);
  const connect = `socat -u /dev/null TCP:${address}:2377,connect-timeout=0.5`;
  await t.rejects(outside(connect), /timed out/, 'the firewall drops other clients');
}

async function twoClouds(t: Test): Promise<void> {
  const { lab, boot, outside } = openLab(t);
  const cloud = { prefix: '172.31.0', mtuBytes: 1400 };
  const [siteA, siteB] = [await Site.open(lab, 1, cloud), await Site.open(lab, 2, cloud)];
  const a1 = await boot(await siteA.addHost('a1'));
  const a2 = await boot(await siteA.addHost('a2'));
  const b1 = await boot(await siteB.addHost('b1'));
  const hosts = [a1, a2, b1] as const;
  await Promise.all(hosts.map((host) => host.startAgent()));
  const { steps, upTo } = follow(t, CLOUDS, hosts);

  await upTo('weft join');
  t.match(await upTo('weft join'), /at 172\.31\.0\.2 on .* as 203\.0\.113\.21\./s);
  t.match(await upTo('service exec'), /"task":"web\./);
  t.match(await upTo('doctor'), /Found no problem/);
  t.match(await upTo('status'), /^a1 .*\(direct: 172\.31\.0\.2\).*off \(encrypted\)/m);
  await checkOverlay(t, hosts, b1, a2);
  await checkOutside(t, outside, hosts);

  await upTo('--prefer');
  t.same(steps, [], 'all commands have run');
  await reaches(t, inTask(hosts, a2), 'http://web/', [a1, a2]);
  await reaches(t, inTask(hosts, b1), 'http://web/', [b1]);
  t.match(await outputOf(a1, 'weft doctor'), /Found no problem/, 'the rules suit between-sites');
  await a1.shell('weft service update --detach --prefer none web');

  const home = await boot((await Site.open(lab, 3, { mtuBytes: 1400 })).addHiddenHost('home'));
  await t.test('the cluster moves into tunnels, and gets a hidden host', (t) =>
    moveIntoTunnels(t, [a1, a2, b1, home]),
  );
}

/** The hub has been a node before, so its forward guard is in force. */
async function moveIntoTunnels(t: Test, hosts: Hosts): Promise<void> {
  const [hub, neighbor, distant] = hosts;
  const list = `weft node ls --format '{{.Hostname}} {{.ID}}'`;
  const before = await outputOf(hub, list);
  const fourthPeer = '[Peer]\nPublicKey = FOURTH_PUBLIC_KEY\nAllowedIPs = 192.168.200.4/32\n';
  const guide = TUNNELS.replace('203.0.113.100:51820', `${hub.host.address}:51820`)
    .replace('AllowedIPs = 192.168.200.3/32\n', `$&${fourthPeer}`)
    .replace(/^ {4}weft init.*/m, '');
  const { upTo } = follow(t, guide, hosts);
  await upTo("wg0.conf <<'END' # on every other host");
  const { address, localAddress } = hub.host;
  await neighbor.shell(`sed -i s/${address}/${localAddress}/ /etc/wireguard/wg0.conf`);
  await upTo('weft join');
  // Both tasks still have the MTU of the former underlay.
  await checkOverlay(t, hosts, distant, neighbor);
  t.equal((await outputOf(hub, list)).replace(/\nhome .*/, ''), before, 'the nodes keep their IDs');
  await t.resolves(hub.shell('nft list chain inet weft-guard ipv4'), 'the hub is guarded');
}

async function hiddenHosts(t: Test): Promise<void> {
  const { lab, boot, outside } = openLab(t);
  const hub = await boot(addPublicHost(lab, 'hub', 100, 1400));
  const office = await boot((await Site.open(lab, 1, { mtuBytes: 1400 })).addHiddenHost('office'));
  const home = await boot((await Site.open(lab, 2, { mtuBytes: 1400 })).addHiddenHost('home'));
  const hosts = [hub, office, home] as const;
  const { steps, upTo } = follow(t, TUNNELS, hosts);

  t.match(await upTo('service exec'), /"task":"web\./);
  t.match(await upTo('doctor'), /Found no problem/);
  t.same(steps, [], 'all commands have run');
  await checkOverlay(t, hosts, office, home);
  await checkOutside(t, outside, hosts);

  t.comment('All hosts reboot, and now each agent starts before its tunnel');
  await Promise.all(hosts.map((host) => host.stopAgent()));
  const shutDown = 'weft cleanup; wg-quick down wg0; sysctl -w net.ipv4.ip_forward=0';
  await Promise.all(hosts.map((host) => host.shell(shutDown)));
  await Promise.all(hosts.map((host) => host.startAgent()));
  for (const host of hosts) await host.shell('wg-quick up wg0');
  await checkOverlay(t, hosts, office, home);
}

test('the guide to sites', { skip: !canMakeLab() && 'needs root', timeout: 900_000 }, async (t) => {
  // Both clusters mostly wait.
  t.jobs = 2;
  await Promise.all([
    t.test('two clouds with the same subnet form a cluster', { timeout: 900_000 }, twoClouds),
    t.test('hidden hosts join through a WireGuard hub', { timeout: 900_000 }, hiddenHosts),
  ]);
});
