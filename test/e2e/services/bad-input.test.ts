// Tests user mistakes with the real CLI and agent. Each mistake must print a clear message, exit
// with code 1 and create nothing.
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync } from 'node:fs';
import { test } from 'tap';
import { allReady, eventually, LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { hasNftPort } from '../../support/lab/nft-ports.ts';
import { AS_NOBODY } from '../../support/lab/nobody.ts';
import {
  HTTP_PORT,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
} from '../../support/lab/services.ts';

/** Timeout for a command that must fail. Keeps a hanging command from blocking the test. */
const REFUSAL_MS = 30_000;

interface Refusal {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs a command that must fail. */
async function refusal(
  lab: Lab,
  host: LabHost,
  command: readonly string[],
): Promise<Refusal | undefined> {
  const ended = await lab.exec(host, command, REFUSAL_MS).catch((error: unknown) => error);
  return ended instanceof Error ? (ended as unknown as Refusal) : undefined;
}

const CREATE = ['service', 'create', '--runtime', 'process'];
const SLEEP = ['sleep', 'infinity'];

test('invalid user input is refused with a clear message', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const manager = new LabAgent(lab, lab.addHost('host1'));
  const spare = new LabAgent(lab, lab.addHost('spare'));
  lab.ip(['route add 10.79.1.0/24 dev eth0', 'route add 10.66.0.0/16 dev eth0'], manager.host);

  await t.test('init fails cleanly while another program uses the VXLAN port', async (t) => {
    const listener = `require('dgram').createSocket('udp4').bind(4789, () => console.log('bound'))`;
    const holder = lab.spawn(manager.host, [process.execPath, '-e', listener]);
    await new Promise((resolve) => holder.stdout?.once('data', resolve));
    await Promise.all([manager.start(), spare.start()]);
    t.match(await manager.refused('init'), /4789/, 'the error names the VXLAN port');
    t.equal(
      (await statusOf(manager)).cluster,
      undefined,
      'the failed init leaves no cluster behind',
    );
    holder.kill();
    await once(holder, 'exit');
    await t.resolves(manager.weft('init'), 'init succeeds once the port is free');
  });

  await allReady(manager, 1);
  await manager.weft('network', 'create', '--subnet', '10.50.0.0/24', 'app');
  await manager.weft(
    ...[...CREATE, '--name', 'web', '--network', 'app', '-p', '8080:80'],
    ...SERVER_COMMAND,
  );
  await runningTasks({ lab, manager, agents: [manager] }, 'web', 1);

  const list = async (path: string, ...keys: readonly string[]): Promise<unknown> => {
    const objects = (await manager.api.json('GET', path)) as readonly Record<string, unknown>[];
    return objects.map((object) => keys.map((key) => object[key]));
  };
  const nodes = async () =>
    (await manager.api.json('GET', '/nodes')) as {
      ID: string;
      Description: { Hostname: string };
    }[];
  const lists = async (): Promise<unknown> => ({
    networks: await list('/networks', 'Id', 'Name'),
    services: await list('/services', 'ID', 'Spec', 'Endpoint'),
    nodes: (await nodes()).map(({ ID, Description }) => [ID, Description.Hostname]),
    namespaces: readdirSync('/run/netns').filter((name) => name.startsWith(lab.prefix)),
    spare: (await statusOf(spare)).cluster,
  });

  await t.test('invalid CLI commands exit with code 1 and change nothing', async (t) => {
    const before = await lists();
    const address = `${manager.host.address}:2377`;
    const wrong = `SWMTKN-1-${'0'.repeat(50)}-${'0'.repeat(25)}`;
    const { stdout } = await manager.weft('join-token', '-q', 'worker');
    const token = stdout.trim();
    const changed = `${token.slice(0, -1)}${token.endsWith('0') ? '1' : '0'}`;
    const cases: readonly [what: string, agent: LabAgent, args: readonly string[], says: RegExp][] =
      [
        [
          'an unknown flag',
          manager,
          ['network', 'create', '--sbnet', '10.1.0.0/24', 'n'],
          /--sbnet/,
        ],
        ['an unknown command', manager, ['netwrk', 'ls'], /netwrk/],
        ['no name', manager, ['network', 'create'], /name/],
        ['a bad CIDR', manager, ['network', 'create', '--subnet', '10.300.0.0/24', 'n'], /10\.300/],
        ['a bad prefix', manager, ['network', 'create', '--subnet', '10.1.0.0/33', 'n'], /\/33/],
        [
          'host bits',
          manager,
          ['network', 'create', '--subnet', '10.1.0.7/24', 'n'],
          /10\.1\.0\.7\/24.*10\.1\.0\.0\/24/s,
        ],
        [
          'a subnet of another network',
          manager,
          ['network', 'create', '--subnet', '10.50.0.128/25', 'n'],
          /10\.50\.0\.128\/25.*app/s,
        ],
        [
          'a gateway outside the subnet',
          manager,
          ['network', 'create', '--subnet', '10.51.0.0/24', '--gateway', '10.52.0.1', 'n'],
          /10\.52\.0\.1/,
        ],
        ['a duplicate network name', manager, ['network', 'create', 'app'], /app already exists/],
        [
          'a duplicate service name',
          manager,
          [...CREATE, '--name', 'web', ...SLEEP],
          /web.*exist|exist.*web/i,
        ],
        [
          'a port of another service',
          manager,
          [...CREATE, '--name', 'two', '-p', '8080:80', ...SLEEP],
          /8080.*web/s,
        ],
        ['a bad port', manager, [...CREATE, '--name', 'two', '-p', '70000:80', ...SLEEP], /70000/],
        [
          'an unknown network',
          manager,
          [...CREATE, '--name', 'two', '--network', 'nowhere', ...SLEEP],
          /network nowhere not found/,
        ],
        ['no command', manager, [...CREATE, '--name', 'two'], /COMMAND/],
        ['an unknown service', manager, ['service', 'rm', 'nothing'], /service nothing not found/],
        ['a negative scale', manager, ['service', 'scale', 'web=-1'], /web=-1/],
        ['a network in use', manager, ['network', 'rm', 'app'], /app.*(in use|used)/s],
        ['joining twice', manager, ['join', '--token', wrong, address], /already part of a swarm/],
        ['creating a second cluster', manager, ['init'], /already part of a swarm/],
        ['leaving as the only manager', manager, ['leave'], /--force/],
        ['a foreign token', spare, ['join', '--token', wrong, address], /token/i],
        ['a wrong token', spare, ['join', '--token', changed, address], /token/i],
        [
          'no manager at the address',
          spare,
          ['join', '--token', wrong, '172.30.0.1:9'],
          /172\.30\.0\.1:9/,
        ],
        [
          'an address of the other IP family',
          spare,
          ['join', '--token', token, '--advertise-addr', spare.host.address6, address],
          /this node advertises the IPv6 address fd30:0:0:30::2, and node host1 of the cluster the IPv4 address 172\.30\.0\.1/,
        ],
        ['no cluster', spare, ['service', 'ls'], /not a swarm manager/],
        ['nothing to leave', spare, ['leave'], /not part of a swarm/],
        [
          'an advertised address that no router translates',
          spare,
          ['init', '--advertise-addr', '224.0.0.9'],
          /224\.0\.0\.9/,
        ],
      ];
    for (const [what, agent, args, says] of cases) {
      const command = [process.execPath, WEFT, '-H', `unix://${agent.socket}`, ...args];
      const found = await refusal(lab, agent.host, command);
      t.match(found, { code: 1, stdout: '', stderr: says }, `${what}: ${found?.stderr.trim()}`);
      t.notMatch(found?.stderr, /\n\s+at /, 'no stack trace');
    }
    const found = await refusal(lab, manager.host, [
      process.execPath,
      WEFT,
      '-H',
      'unix:///none',
      'ps',
    ]);
    t.match(found, { code: 1, stderr: /ps/ });
    const silent = [process.execPath, WEFT, '-H', 'unix:///none/weft.sock', 'node', 'ls'];
    t.match(
      await refusal(lab, manager.host, silent),
      { code: 1, stderr: /weft agent/ },
      'no agent',
    );
    t.same(await lists(), before, 'nothing was created, changed or removed');
  });

  await t.test('a subnet that overlaps a route of the host is refused', async (t) => {
    const stderr = await manager.refused('network', 'create', '--subnet', '10.66.7.0/24', 'n');
    t.match(stderr, /10\.66\.7\.0\/24.*10\.66\.0\.0\/16/s, stderr.trim());
    await manager.weft('network', 'create', 'free');
    const { stdout } = await manager.weft('network', 'inspect', 'free');
    const [network] = JSON.parse(stdout) as {
      readonly IPAM: { readonly Config: readonly { readonly Subnet: string }[] };
    }[];
    t.not(
      network?.IPAM.Config[0]?.Subnet,
      '10.79.1.0/24',
      'automatic allocation also avoids routed subnets',
    );
  });

  await t.test(
    'a published port that a host process listens on is refused or reported as a conflict',
    async (t) => {
      const listener = `require('net').createServer().listen(9090, () => console.log('listening'))`;
      const holder = lab.spawn(manager.host, [process.execPath, '-e', listener]);
      await new Promise((resolve) => holder.stdout?.once('data', resolve));
      const taken = [
        ...CREATE,
        '-d',
        '--name',
        'taken',
        '-p',
        `9090:${HTTP_PORT}`,
        ...SERVER_COMMAND,
      ];
      const before = await lists();
      const stderr = await manager.refused(...taken);
      t.match(stderr, new RegExp(`9090.*pid ${holder.pid}`), stderr.trim());
      t.same(await lists(), before, 'nothing was created');
      const isGone = once(holder, 'exit');
      holder.kill();
      await isGone;
      await manager.weft(...taken);

      // weft detects a port conflict on another host only after the service exists.
      const other = lab.spawn(spare.host, [process.execPath, '-e', listener]);
      await new Promise((resolve) => other.stdout?.once('data', resolve));
      const { stdout: token } = await manager.weft('join-token', '-q', 'worker');
      await spare.weft('join', '--token', token.trim(), `${manager.host.address}:2377`);
      const { portConflicts } = await eventually(
        'the status reports the port conflict',
        async () => {
          const status = await statusOf(spare);
          return status.portConflicts?.length ? status : undefined;
        },
      );
      t.match(portConflicts, [{ port: 9090, holder: new RegExp(`\\(pid ${other.pid}\\)`) }]);
      t.match((await spare.weft('status')).stdout, new RegExp(`9090/tcp.*pid ${other.pid}`));
      t.notOk(await hasNftPort(lab, spare.host, 9090), 'the process keeps its port');
      t.ok(await hasNftPort(lab, spare.host, 8080), 'the other service keeps its published port');
      await manager.weft('service', 'rm', 'taken');
      other.kill();
    },
  );

  await t.test(
    'a task whose program does not exist reports the program’s path in its error',
    async (t) => {
      await manager.weft(
        ...[...CREATE, '-d', '--name', 'lost', '--restart-condition', 'none', '/no/such/program'],
      );
      const error = await eventually('the task reports an error', async () => {
        const tasks = await manager.list('service', 'ps', '--no-trunc', 'lost');
        return tasks.find(({ Error: error }) => error)?.Error;
      });
      t.match(error, /\/no\/such\/program/, error);
      await manager.weft('service', 'rm', 'lost');
    },
  );

  await t.test('an agent refuses to start and lists every missing host prerequisite', async (t) => {
    const host = lab.addHost('poor');
    const folder = `${lab.folder}/poor`;
    mkdirSync(folder);
    const agent = [
      process.execPath,
      WEFT,
      'agent',
      '--config=none',
      '--state-dir',
      `${folder}/state`,
    ];
    const args = [...agent, '--run-dir', `${folder}/run`, '--metrics-addr', 'none'];
    const noTun = ['unshare', '-m', 'sh', '-c', 'mount -t tmpfs none /dev/net; exec "$@"', 'sh'];
    const withoutTun = await refusal(lab, host, [...noTun, ...args]);
    t.match(withoutTun, { code: 1, stderr: /\/dev\/net\/tun \(ENOENT\).*modprobe tun/s });
    t.notMatch(withoutTun?.stderr, 'CAP_', 'no capability is reported as missing');

    const unprivileged = await refusal(lab, host, [...noTun, ...AS_NOBODY, ...args]);
    t.match(unprivileged, { code: 1, stderr: /^weft: Cannot start the agent/ });
    for (const what of ['CAP_NET_ADMIN', 'CAP_SYS_ADMIN', '/dev/net/tun', 'sudo weft']) {
      t.match(unprivileged?.stderr, what, `the same message names ${what}`);
    }
    t.notMatch(unprivileged?.stderr, /\n\s+at /, 'no stack trace');
    t.notOk(existsSync(`${folder}/state`), 'nothing was created');
    t.notOk(existsSync(`${folder}/run`));
    const flags = await refusal(lab, host, [...args, '--gossip-port', '0', '--netns-prefix', 'x']);
    t.match(flags, { code: 1, stderr: /--gossip-port "0".*--netns-prefix "x"/s }, 'bad flags');
    t.match((await lab.exec(host, ['ip', '-br', 'link'])).stdout, /^lo.*\neth0\S*.*\n$/);
  });

  const client = await TestClient.start(lab, spare.host);
  const [reply] = await client.get([`http://${manager.host.address}:8080`], 1);
  t.equal(reply?.ok, true, 'the service still responds');
  await manager.weft('leave', '--force');
});
