// Sends the calls of Portainer, its agent, Dokploy, CapRover and caddy-docker-proxy through mounted
// sockets. test/support/recordings/record-front-ends.ts renews the responses of Docker Swarm.
import { createConnection } from 'node:net';
import { text } from 'node:stream/consumers';
import { type Test, test } from 'tap';
import { docker } from '../../support/docker/docker-command.ts';
import { BUSYBOX_IMAGE, readWho } from '../../support/docker/docker-images.ts';
import {
  type EngineHost,
  startEngineHosts,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { replay } from '../../support/recordings/docker-api/replay.ts';
import { DIFFERENCES } from '../../support/recordings/front-ends/differences.ts';
import { FRONT_ENDS, runFrontEnds, siteOf } from '../../support/recordings/front-ends/script.ts';

async function run({ agent }: EngineHost, line: string): Promise<string> {
  return (await docker(agent.socket, line.split(' '))).stdout.trim();
}

async function engineNetworks({ engine }: EngineHost): Promise<string[]> {
  const { stdout } = await engine.docker([
    'network',
    'ls',
    '-f',
    'driver=weft',
    '--format={{.Name}}',
  ]);
  return stdout.split('\n').filter((name) => name !== '');
}

async function checkAttachable(t: Test, manager: EngineHost, worker: EngineHost): Promise<void> {
  const fetch = `run --rm --network agents ${BUSYBOX_IMAGE} wget -qO- http://agent1/`;
  await t.rejects(
    run(worker, fetch),
    /not manually attachable.*weft network update --attachable agents/,
  );
  await manager.agent.weft('network', 'update', '--attachable', 'agents');
  t.ok(readWho(await run(worker, fetch)), "a worker's container reaches the manager's task");

  await run(worker, `create --name later --network agents ${BUSYBOX_IMAGE} true`);
  await manager.agent.weft('service', 'rm', 'agent1', 'agent2');
  await eventually(
    'the task is gone',
    async () => (await run(worker, 'ps -aq -f name=agent2')) === '' || undefined,
  );
  await t.resolves(run(worker, 'start -a later'), 'the network outlasts its tasks');
  await eventually('the network is removed', () =>
    run(manager, 'network rm agents').catch(() => undefined),
  );
  await eventually('no engine has the network', async () => {
    const names = [...(await engineNetworks(manager)), ...(await engineNetworks(worker))];
    return !names.includes('agents') || undefined;
  });
}

async function checkIdentity(t: Test, manager: EngineHost, worker: EngineHost): Promise<void> {
  const id = await run(manager, 'network create -d overlay --attachable taken');
  for (const host of [manager, worker]) {
    // The engine's network of that name makes the agent choose another.
    await host.engine.docker(['network', 'create', 'taken']);
    await run(host, `run -d --name one --network ${id} ${BUSYBOX_IMAGE} serve`);
    const format =
      '--format={{range\t$name,$one:=.NetworkSettings.Networks}}{{$name}}={{$one.NetworkID}}{{end}}';
    t.equal(await run(host, `inspect ${format} one`), `taken=${id}`, host.host.name);
    const [, engineId] = (await host.engine.docker(['inspect', format, 'one'])).stdout
      .trim()
      .split('=');
    const identity = '--format={{.Name}},{{.Id}},{{.Scope}}';
    t.equal(await run(host, `network inspect ${identity} ${engineId}`), `taken,${id},swarm`);
    await run(host, 'network disconnect taken one');
    t.equal(await run(host, `inspect ${format} one`), '');
  }
  await worker.agent.weft('leave');
  t.same(await engineNetworks(worker), [], 'a node that leaves removes its engine networks');
}

const skip = !canMakeLab() && 'needs root';
test('front ends of Swarm', { skip, timeout: 600_000 }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const hosts = await startEngineHosts(lab, 2);
  t.teardown(() => stopEngines(hosts));
  const [manager, worker] = [hosts[0]!, hosts[1]!];
  const site = ({ engine, agent }: EngineHost) => siteOf(engine, agent.socket);

  await t.test("their calls get a Swarm's responses", (t) =>
    replay(t, {
      engine: manager.engine,
      folder: FRONT_ENDS,
      differences: DIFFERENCES,
      run: (apiVersion) => runFrontEnds(site(manager), site(worker), apiVersion),
    }),
  );
  await t.test('weft version shows the agent, and not the engine', async (t) => {
    const { stdout } = await worker.agent.weft(
      'version',
      '--format={{.Client.Version}} {{.Server.Version}}',
    );
    t.match(stdout, /^(\S+) \1\n$/);
  });
  await t.test('a client may half-close after its request', async (t) => {
    const socket = createConnection(worker.agent.socket).end(
      'GET /containers/json HTTP/1.0\r\n\r\n',
    );
    t.match(await text(socket), /^HTTP\/1.1 200.*agent2/s);
  });
  await t.test('an overlay is attachable from its update to its removal', (t) =>
    checkAttachable(t, manager, worker),
  );
  await t.test('an overlay has one identity if the engine has a network of its name', (t) =>
    checkIdentity(t, manager, worker),
  );
});
