// Tests that a script may rely on a command's effect as soon as the command returns.
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { canMakeLab } from '../../support/lab/lab.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const OPTIONS = { skip: !canMakeLab() && 'needs root', timeout: 300_000 };

test('old tasks have written their last data when a command returns', OPTIONS, async (t) => {
  const { lab, manager } = await borrowCluster(t);
  const file = `${lab.folder}/closed`;
  const weft = (line: string, ...rest: string[]) => manager.weft(...line.split(' '), ...rest);
  const script = `trap 'sleep 3; printf x >>${file}; exit' TERM; while :; do sleep 0.2; done`;
  await weft('service create --name db --runtime process --replicas 2 sh -c', script);
  await weft('service update --force --update-order start-first --update-parallelism 0 db');
  t.equal(readFileSync(file, 'utf8'), 'xx');
  t.has(await weft('service scale db=0'), { stderr: '' });
  t.equal(readFileSync(file, 'utf8'), 'xxxx');

  await weft('service scale db=1');
  await weft('service rm db');
  const curl = [
    'curl',
    '--unix-socket',
    manager.socket,
    '--json',
    '{}',
    'http://weft/weft/changes/wait',
  ];
  t.has(JSON.parse((await lab.exec(manager.host, curl)).stdout), { InForce: true });
  t.equal(readFileSync(file, 'utf8'), 'xxxxx', 'the route waits for a command that does not');
});
