// Tests canary updates with nothing but `docker stack deploy` and a label.
import { test } from 'tap';
import type { Service, Task } from '../../src/protocol/docker/docker-api.ts';
import { DEBIAN_DOCKER, docker } from '../support/docker/docker-command.ts';
import { eventually, startCluster } from '../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../support/lab/lab.ts';

test("Docker's client starts, keeps, removes and continues the canary of a stack", {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { api, socket } = (await startCluster(lab, 1)).manager;
  /** Deploys a version, and waits for a state of the update with certain running tasks. */
  const deploy = async (version: string, canary: string | undefined, goal: string) => {
    const labels = { 'weft.runtime': 'process', ...(canary && { 'weft.canary': canary }) };
    const program = { image: 'web', entrypoint: ['/bin/sleep', '1h'], environment: { V: version } };
    const web = { ...program, deploy: { replicas: 2, labels } };
    const input = JSON.stringify({ version: '3.8', services: { web } });
    const args = ['stack', 'deploy', '--resolve-image', 'never', '-c', '-', 'app'];
    await docker(socket, args, { cli: DEBIAN_DOCKER, input });
    return await eventually(goal, async () => {
      const { UpdateStatus } = (await api.json('GET', '/services/app_web')) as Service;
      const tasks = (await api.json('GET', '/tasks')) as readonly Task[];
      const running = tasks.filter(({ Status }) => Status.State === 'running');
      const versions = running.map(({ Spec }) => Spec.ContainerSpec.Env?.[0]?.slice(2)).sort();
      const isReached = `${UpdateStatus?.State ?? 'none'}: ${versions.join(' ')}` === goal;
      return isReached ? running.map(({ ID }) => ID).sort() : undefined;
    });
  };
  const old = await deploy('v1', '10%', 'none: v1 v1');
  const mixed = await deploy('v2', '10%', 'paused: v1 v1 v2');
  t.same(await deploy('v2', '10%', 'paused: v1 v1 v2'), mixed, 'the same file changes nothing');
  t.same(await deploy('v1', '10%', 'none: v1 v1'), old, 'the previous file keeps the old tasks');
  const again = await deploy('v3', '10%', 'paused: v1 v1 v3');
  const final = await deploy('v3', undefined, 'completed: v3 v3');
  t.equal(final.filter((id) => again.includes(id)).length, 1, 'the canary stays');
});
