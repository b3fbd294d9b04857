import { execFileSync } from 'node:child_process';
import { test } from 'tap';
import { isDevicePath, readNvidiaGpus } from '../../../src/io/docker/engine-devices.ts';

const skip = process.getuid?.() !== 0 && 'needs root';

test('a path counts as a device only as the engine sees it', { skip }, async (t) => {
  const root = t.testdir({ dev: { dri: { cards: {} }, serial: {}, empty: {}, file: '' } });
  for (const name of ['ttyUSB0', 'dri/cards/card0']) {
    execFileSync('mknod', [`${root}/dev/${name}`, 'c', '1', '3']);
  }
  const links = {
    relative: '../ttyUSB0',
    absolute: '/dev/ttyUSB0',
    outside: '/dev/null',
    loop: 'loop',
  };
  for (const [name, target] of Object.entries(links)) {
    execFileSync('ln', ['-s', target, `${root}/dev/serial/${name}`]);
  }
  for (const path of ['ttyUSB0', 'dri', 'dri/', 'serial/relative', 'serial/absolute']) {
    t.equal(await isDevicePath(root, `/dev/${path}`), true, path);
  }
  for (const path of [
    'null',
    'file',
    'empty',
    'serial/outside',
    'serial/loop',
    `${'../'.repeat(30)}dev/null`,
  ]) {
    t.equal(await isDevicePath(root, `/dev/${path}`), false, path);
  }
});

test('GPUs are counted from the files of the kernel driver', async (t) => {
  const gpu = (uuid: string) => ({ information: `Model: \t Tesla T4\nGPU UUID: \t ${uuid}\n` });
  const gpus = { '0000:01:00.0': gpu('GPU-a'), '0000:02:00.0': gpu('GPU-b') };
  const root = t.testdir({
    dev: { nvidia0: '', nvidiactl: '' },
    proc: { driver: { nvidia: { gpus } } },
  });
  t.same(await readNvidiaGpus(root), { count: 2, uuids: ['GPU-a', 'GPU-b'] });
  t.same(await readNvidiaGpus(`${root}/dev`), { count: 0, uuids: [] });
});
