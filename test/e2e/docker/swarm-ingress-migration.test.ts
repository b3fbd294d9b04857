// Tests the procedure of docs/guide/migration.md with Swarm's defaults: an ingress port and VIPs.
//
// These need `ip_vs`, which not every kernel has. `npm test -- --suite migration` therefore runs
// this file in an emulated machine, and `npm test` omits it. One host and two services keep the run
// short.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { DEBIAN_DOCKER } from '../../support/docker/docker-command.ts';
import {
  type EngineHost,
  startEngineHosts,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import {
  BESIDE_SWARM,
  CGI,
  cgiService,
  importSwarm,
  STEP_TIMEOUT_MS,
  startClient,
  swarmStopped,
  swarmTasksJoined,
} from '../../support/docker/swarm-migration.ts';
import { allReady, eventually } from '../../support/lab/cluster.ts';
import { Lab } from '../../support/lab/lab.ts';

const REQUESTS_PER_SECOND = 1;

/** Stack in which `web` has an ingress port and calls the VIP of `api`. */
const STACK = {
  version: '3.8',
  services: {
    web: cgiService('web', { CALLS: 'api' }, { ports: ['8080:80'] }),
    api: cgiService('api', {}, {}),
  },
  configs: { cgi: { file: './cgi' } },
};

/** Forms a Swarm and a weft cluster on one host, and deploys {@link STACK} to the Swarm. */
async function startClusters(lab: Lab, { host, agent, engine }: EngineHost): Promise<void> {
  const docker = (...args: string[]) =>
    engine.docker(args, { cli: DEBIAN_DOCKER, timeoutMs: STEP_TIMEOUT_MS });
  // An emulated host misses heartbeats at the default period.
  const flags = ['--advertise-addr', host.address, '--dispatcher-heartbeat', '1m'];
  await agent.weft('init', ...flags, '--default-addr-pool', '10.128.0.0/9');
  await allReady(agent, 1);
  await docker('swarm', 'init', ...flags);
  const file = join(lab.folder, 'stack.yml');
  writeFileSync(file, JSON.stringify(STACK));
  writeFileSync(join(lab.folder, 'cgi'), CGI);
  await docker('stack', 'deploy', '--resolve-image', 'never', '-c', file, 'shop');
}

test('a stack with an ingress port and VIPs moves from Docker Swarm to weft, and no request needs more than one retry', {
  timeout: 1_800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const hosts = await startEngineHosts(lab, 1, BESIDE_SWARM);
  const [manager] = hosts;
  if (manager === undefined) throw new Error('Expected a host');
  t.teardown(async () => {
    if (!t.passing())
      for (const log of [manager.agent.log, manager.engine.log()]) t.comment(log.slice(-5_000));
    await stopEngines(hosts);
  });
  await startClusters(lab, manager);

  const outside = lab.addHost('client');
  const url = `http://${manager.host.address}:8080/`;
  const serves = (response: string) =>
    eventually(
      `the stack responds with "${response}"`,
      async () => {
        const curl = ['curl', '--silent', '--max-time', '20', url];
        const { stdout } = await lab.exec(outside, curl).catch(() => ({ stdout: '' }));
        return stdout === response || undefined;
      },
      STEP_TIMEOUT_MS,
    );
  await serves('web@swarm api@swarm');
  const report = startClient(lab, outside, REQUESTS_PER_SECOND, [url]);
  const check = async (title: string, response: string) => {
    await serves(response);
    const { requests, retried, failures, last } = await report();
    t.same(
      { failures, last },
      { failures: [], last: [response] },
      `${title}: ${requests} requests, ${retried} retried`,
    );
  };

  const { steps, shell } = await importSwarm(lab, manager);
  await check('Import', 'web@swarm api@swarm');
  const at = { web: 'swarm', api: 'swarm' };
  const response = () => `web@${at.web} api@${at.api}`;
  for (const { title, commands } of steps) {
    const name = (['web', 'api'] as const).find((one) => title.endsWith(`Move shop_${one}`));
    if (name !== undefined) at[name] = 'weft';
    for (const command of commands) {
      if (command.includes('docker service rm shop_web')) {
        const setPhase = (phase: string) =>
          shell(
            manager,
            `weft service update --detach --label-add weft.migration=${phase} shop_web`,
          );
        await check('Take over the port that Swarm still publishes', response());
        await setPhase('standby');
        await check('Undo the takeover', `web@swarm api@${at.api}`);
        await setPhase('takeover');
        await serves(response());
      }
      await shell(manager, command);
    }
    if (title.includes('standby')) await swarmTasksJoined(manager, 2);
    if (name !== undefined) await swarmStopped(hosts, `shop_${name}`);
    await check(title, response());
  }
  t.equal(response(), 'web@weft api@weft', 'the steps move both services');
  t.equal(
    await shell(manager, "docker info --format '{{.Swarm.LocalNodeState}}'"),
    'inactive\n',
    'the host has left the Swarm',
  );
});
