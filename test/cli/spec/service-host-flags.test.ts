import { type Test, test } from 'tap';
import { weft } from '../fake-agent.ts';
import { startRealManager } from '../real-manager.ts';

const FILES = {
  '/home/user/profile.json':
    '{\n  "defaultAction": "SCMP ACT",\n  "value": 18446744073709551615\n}',
  '/home/user/notes.txt': 'text',
};

async function start(t: Test) {
  const { lab, must, socket } = await startRealManager(t);
  const run = (line: string) =>
    weft(undefined, line.split(' '), { env: { WEFT_HOST: `unix://${socket}` }, files: FILES });
  const labelsAfter = async (line: string) => {
    t.match(await run(line), { code: 0 }, line);
    const response = await lab.manager.api.fetch(new Request('http://manager/services/web'));
    const { Spec } = JSON.parse(await response.text());
    return Spec.TaskTemplate.ContainerSpec.Labels ?? {};
  };
  return { must, run, labelsAfter };
}

test('the flags for host options set, change and remove container labels', async (t) => {
  const { must, labelsAfter } = await start(t);
  await must('update --privileged-services on');
  const created = await labelsAfter(
    'service create -d --name web --container-label own=1 --privileged --shm-size 1024m --gpus all ' +
      '--device /dev/fuse --device /dev/sda:/dev/disk:r --security-opt no-new-privileges ' +
      '--security-opt label=type:a --security-opt label=user:b app',
  );
  t.same(created, {
    own: '1',
    'weft.privileged': 'true',
    'weft.shm-size': '1g',
    'weft.gpus': 'all',
    'weft.devices': '/dev/fuse,/dev/sda:/dev/disk:r',
    'weft.security-opt': 'no-new-privileges=true,label=type:a,label=user:b',
  });
  t.same(await labelsAfter('service update -d --replicas 2 web'), created);
  const changed = await labelsAfter(
    'service update -d --privileged=false --gpus device=1 --device-add /dev/sdb:/dev/disk ' +
      '--security-opt-add label=type:c --security-opt-rm no-new-privileges web',
  );
  t.same(changed, {
    own: '1',
    'weft.shm-size': '1g',
    'weft.gpus': 'device=1',
    'weft.devices': '/dev/fuse,/dev/sdb:/dev/disk',
    'weft.security-opt': 'label=type:c,label=user:b',
  });
  const removal =
    '--gpus none --shm-size 0 --device-rm /dev/fuse --device-rm /dev/disk --security-opt-rm label';
  t.same(await labelsAfter(`service update -d ${removal} web`), { own: '1' });
});

test('a flag that repeats a value keeps the spelling of the label', async (t) => {
  const { must, labelsAfter } = await start(t);
  await must('update --privileged-services on');
  await must('service create -d --name web --container-label weft.shm-size=1024m app');
  t.same(await labelsAfter('service update -d --shm-size 1g web'), { 'weft.shm-size': '1024m' });
});

test('--security-opt sends the content of a seccomp profile', async (t) => {
  const { must, labelsAfter } = await start(t);
  await must('update --privileged-services on');
  t.same(
    await labelsAfter('service create -d --name web --security-opt seccomp=profile.json app'),
    {
      'weft.security-opt': 'seccomp={"defaultAction":"SCMP ACT","value":18446744073709551615}',
    },
  );
});

test('a host option that is invalid or not allowed creates nothing', async (t) => {
  const { run } = await start(t);
  for (const [flags, message] of [
    ['--privileged', "see 'weft update --privileged-services on'"],
    ['--device fuse', "'fuse' is invalid: expected /dev/NAME"],
    ['--gpus many', "'many' is invalid: expected all, a count"],
    ['--shm-size big', "'big' is invalid: expected an amount of memory"],
    ['--security-opt x=1', "'x=1' is invalid: expected NAME=VALUE for one of apparmor"],
    ['--security-opt seccomp=notes.txt', 'Cannot use notes.txt as a seccomp profile'],
  ] as const) {
    t.match(await run(`service create -d ${flags} app`), { code: 1, stderr: message }, flags);
  }
  t.equal((await run('service ls -q')).stdout, '');
});

test('shared memory needs no cluster setting, and brings no other option with it', async (t) => {
  const { run, labelsAfter } = await start(t);
  t.same(await labelsAfter('service create -d --name web --shm-size 1g app'), {
    'weft.shm-size': '1g',
  });
  t.match(await run('service update -d --container-label-add weft.devices=/dev/fuse web'), {
    code: 1,
    stderr: /weft.devices.* does not allow host options/,
  });
});
