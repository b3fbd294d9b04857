import { test } from 'tap';
import { FastPathPrograms } from '../../../src/dataplane/fast-path/fast-path-programs.ts';
import { TapOpener } from '../../../src/io/linux/tap-opener.ts';
import { requireLink } from '../../../src/io/routing/links.ts';
import { VethPair, vethNamesOf } from '../../../src/node/tasks/veth-pair.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { enterNewNetns } from '../../support/lab/own-netns.ts';

const NEEDS_ROOT = { skip: !canMakeLab() && 'needs root' };

test('damage between a check and its repair is reported too', NEEDS_ROOT, async (t) => {
  const sh = await enterNewNetns(t);
  const { veth, tap } = vethNamesOf('task');
  await sh(`ip link add ${veth} type veth peer name eth0`);
  const deps = { opener: new TapOpener(), queues: 1, programs: FastPathPrograms.load(undefined) };
  const pair = await VethPair.connect(deps, { veth, tap }, await requireLink(veth));
  const check = async () => (await pair.differences())?.map(({ detail }) => detail);
  for (const [first, later, expected] of [
    [veth, `tc filter del dev ${tap} ingress`, 'lacks the tc filter to_task'],
    [tap, `ip link set ${tap} name other`, 'was renamed to other'],
    [tap, `ip link del ${tap}`, 'is missing'],
  ] as const) {
    await sh(`ip link set ${first} down`);
    t.same(await check(), [`${first} is down`]);
    await sh(later);
    await pair.restore(async () => {});
    t.same(await check(), [`${tap} ${expected}`]);
    await pair.restore(async () => {});
    t.same(await check(), []);
  }
});
