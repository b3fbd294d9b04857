// Tests the fixture for Docker engines. An engine in the lab must behave like an engine on a
// separate host.
import { readdirSync } from 'node:fs';
import { createServer } from 'node:http';
import { type Test, test } from 'tap';
import { DockerEngine } from '../../support/docker/docker-engine.ts';
import { BUSYBOX_IMAGE, readWho, TOOLS_IMAGE } from '../../support/docker/docker-images.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';

const BRIDGE_ADDRESS = '{{.NetworkSettings.Networks.bridge.IPAddress}}';
const PID = '{{.State.Running}} {{.State.Pid}}';

async function inspect(engine: DockerEngine, name: string, format: string): Promise<string> {
  return (await engine.docker(['inspect', '--format', format, name])).stdout.trim();
}

/**
 * Fetches a URL and retries on any error, because a server opens its port shortly after it starts.
 */
async function ask(lab: Lab, from: LabHost, url: string): Promise<string> {
  const command = ['curl', '-sS', '--noproxy', '*', '--retry', '50', '--retry-all-errors'];
  return (await lab.exec(from, [...command, '--retry-delay', '1', url])).stdout;
}

async function checkTraffic(t: Test, lab: Lab, engine: DockerEngine, client: LabHost) {
  const run = ['run', '-d', '--name', 'web', '--hostname', 'web', '-p', '8080:80', BUSYBOX_IMAGE];
  await engine.docker([...run, 'serve']);
  const address = engine.host.address;
  const outside = readWho(await ask(lab, client, `http://${address}:8080/`));
  t.same(outside, { hostname: 'web', client: client.address }, 'a published port answers');

  const answer = '(request, response) => response.end("out " + request.socket.remoteAddress)';
  lab.spawn(client, [process.execPath, '-e', `http.createServer(${answer}).listen(7000)`]);
  const command = ['curl', '-sS', '--retry', '9', '--retry-all-errors', '--retry-delay', '1'];
  const { stdout } = await engine.docker([
    ...['run', '--rm', TOOLS_IMAGE, ...command, `http://${client.address}:7000/`],
  ]);
  t.same(
    readWho(stdout),
    { hostname: 'out', client: address },
    'outgoing traffic has the host’s address',
  );

  const own = await inspect(engine, 'web', BRIDGE_ADDRESS);
  const shell = `getent hosts localhost; dig -v; iperf3 -v; socat -V; wait`;
  await engine.docker(['run', '--rm', TOOLS_IMAGE, 'sh', '-c', shell]);
  const asked = await engine.docker([
    ...['run', '--rm', BUSYBOX_IMAGE, 'wget', '-qO-', `http://${own}/`],
  ]);
  t.equal(readWho(asked.stdout).hostname, 'web');
}

async function checkRestarts(t: Test, engine: DockerEngine) {
  const before = await inspect(engine, 'web', PID);
  await engine.restart({ live: true });
  t.equal(await inspect(engine, 'web', PID), before, 'the container survives a daemon restart');
  await engine.restart({ live: true, signal: 'SIGKILL' });
  t.equal(await inspect(engine, 'web', PID), before, 'the container survives a daemon crash');
  await engine.restart({ live: false });
  t.equal(await inspect(engine, 'web', PID), 'false 0', 'the container stops with the daemon');

  await engine.docker(['start', 'web']);
  await engine.restart({ live: false, signal: 'SIGKILL' });
  t.equal(await inspect(engine, 'web', PID), 'false 0', 'the next daemon kills the container');
}

test('a Docker engine in the test lab behaves like an engine on a separate host', {
  skip: !canMakeLab() && 'needs root',
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const [host, client] = [lab.addHost('a'), lab.addHost('b')];
  const images = [BUSYBOX_IMAGE, TOOLS_IMAGE];
  const engine = await DockerEngine.start(lab, host, { images, ipv6: true });
  t.teardown(() => engine.stop());

  await t.test('containers in the test lab exchange traffic with other simulated hosts', (t) =>
    checkTraffic(t, lab, engine, client),
  );
  await t.test('containers survive a Docker daemon restart only with live restore', (t) =>
    checkRestarts(t, engine),
  );
  await t.test("the default bridge of a test lab's Docker engine has IPv6", async (t) => {
    const { stdout } = await engine.docker(['run', '--rm', TOOLS_IMAGE, 'ip', '-6', 'addr']);
    t.match(stdout, '2001:db8:d0c::');
  });
  await t.test(
    "a test lab's Docker engine finds a plugin in its own plugin directory",
    async (t) => {
      const asked: string[] = [];
      const server = createServer((request, response) => {
        asked.push(request.url ?? '');
        response.end('{"Implements": ["NetworkDriver"], "Scope": "local"}');
      }).listen(`${engine.plugins}/found.sock`);
      t.teardown(() => server.close());
      await engine.docker(['network', 'create', '-d', 'found', 'net']).catch(() => undefined);
      t.match(asked, ['/Plugin.Activate', '/NetworkDriver.GetCapabilities']);
    },
  );
  await t.test(
    'a stopped Docker engine of the test lab leaves no cgroups or processes',
    async (t) => {
      await engine.docker(['run', '-d', '--name', 'frozen', BUSYBOX_IMAGE, 'serve']);
      await engine.docker(['pause', 'frozen']);
      await engine.stop();
      const groups = readdirSync('/sys/fs/cgroup', { encoding: 'utf8' });
      const left = groups.flatMap((tree) =>
        readdirSync(`/sys/fs/cgroup/${tree}`, { encoding: 'utf8' }).filter((name) =>
          name.startsWith(lab.prefix),
        ),
      );
      t.same(left, []);
      await eventually('no process is left', async () => lab.pids(host).length === 0 || undefined);
    },
  );
});
