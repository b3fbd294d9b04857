import { writeFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { EngineRefusal } from '../../../src/io/docker/engine-client.ts';
import { imageKey } from '../../../src/protocol/docker/image-names.ts';
import { cleanUpImages, type ImageCleanupDeps } from '../../../src/runtime/docker/image-cleanup.ts';
import { dockerTask } from './docker-fixtures.ts';
import { appImage, imageWorld } from './image-world.ts';

function needing(...images: string[]) {
  const service = { id: 's', name: 's', vips: [], ports: [], imageKeys: images.map(imageKey) };
  return { disk: { removesImages: true, boundsLogs: true }, services: [service], tasks: [] };
}

const EMPTY_DISK = {
  sizeBytes: 100,
  freeBytes: 100,
  availableBytes: 100,
  inodes: 0,
  freeInodes: 0,
};

async function start(t: Test, ...digits: number[]) {
  const world = imageWorld(t);
  const { store, put } = world;
  let agent = await world.startAgent();
  const observe = (action: string, id: string) => agent.pulled.observe({ action, id });
  const pull = async (digit: number) => {
    await agent.pulled.record(`docker.io/library/app:${digit}`, async () => put(appImage(digit)));
    await observe('pull', `app:${digit}`);
  };
  for (const digit of digits) await pull(digit);
  const restart = async (meanwhile = () => {}) => {
    await agent.scope.close();
    meanwhile();
    agent = await world.startAgent();
  };
  /** Cleans a disk of which each image takes 3%. Returns the digits of the remaining images. */
  const clean = async (deps: Partial<ImageCleanupDeps> = {}, freePercent = 0) => {
    const count = store.size;
    await cleanUpImages({
      log: SILENT_LOG,
      client: { usedImageIds: async () => new Set() },
      pulled: agent.pulled,
      space: async () => ({
        ...EMPTY_DISK,
        availableBytes: freePercent + 3 * (count - store.size),
      }),
      assignments: () => needing(),
      ...deps,
    });
    return [...store.keys()].map((id) => Number(id.at(-1)));
  };
  return { ...world, pull, observe, restart, clean };
}

test('the oldest images go, from below 15% of free space until 20%, also after restarts', async (t) => {
  const { clean, restart, pull } = await start(t, 5, 4, 3, 2);
  t.same(await clean({}, 15), [5, 4, 3, 2]);
  await restart();
  t.same(await clean({}, 14), [3, 2]);
  await pull(5);
  await restart();
  t.same(await clean({}, 14), [5]);
  t.same(await clean(), []);
});

test('images also go for lack of inodes', async (t) => {
  const { clean, store } = await start(t, 1, 2, 3);
  const space = async () => ({ ...EMPTY_DISK, inodes: 100, freeInodes: 100 - 30 * store.size });
  t.same(await clean({ space }), [2, 3]);
});

test('nothing goes without the setting, a session, a measurement or a record', async (t) => {
  const { clean, restart, file, pull } = await start(t, 1);
  const { disk, ...ofOlderLeader } = needing();
  const off = { ...ofOlderLeader, disk: { ...disk, removesImages: false } };
  for (const given of [off, ofOlderLeader, undefined]) {
    t.same(await clean({ assignments: () => given }), [1]);
  }
  t.same(await clean({ space: async () => undefined }), [1]);
  await restart(() => writeFileSync(file, ''));
  await pull(2);
  t.same(await clean(), [1]);
});

test('an image stays for a spec in any spelling, a starting task or a container', async (t) => {
  const { clean } = await start(t, 1, 2, 3, 4, 5, 6, 7);
  const specs = [
    'index.docker.io/library/app:1',
    `app:7@${appImage(2).id}`,
    appImage(3).id,
    '4444',
  ];
  const assignments = () => ({ ...needing(...specs), tasks: [dockerTask({ image: 'app:5' })] });
  const client = { usedImageIds: async () => new Set([appImage(6).id]) };
  t.same(await clean({ assignments, client }), [1, 2, 3, 4, 5, 6]);
});

test('an image stays if a user had it first, or pulls, loads or tags it later', async (t) => {
  const { clean, put, pull, observe, restart } = await start(t, 1, 2, 3, 4, 5, 6, 7);
  put(appImage(8));
  await observe('pull', 'app:1');
  await observe('load', appImage(2).id);
  await observe('tag', appImage(3).id);
  for (const digit of [1, 7, 8]) await pull(digit);
  await restart(() => {
    put({ ...appImage(4), tags: ['app:4', 'app:mine'] });
    put({ ...appImage(5), digests: [] });
    put({ ...appImage(6), digests: [`mirror@${appImage(6).id}`] });
  });
  t.same(await clean(), [1, 2, 3, 4, 5, 6, 8]);
});

test('a cleanup goes on after a refusal, and spares an image that becomes needed', async (t) => {
  const { clean, client } = await start(t, 1, 2, 3);
  const { removeImage } = client;
  let needs = needing();
  client.removeImage = async () => {
    client.removeImage = removeImage;
    needs = needing('app:2');
    throw new EngineRefusal(409, 'image has dependent child images');
  };
  t.same(await clean({ assignments: () => needs }), [1, 2]);
});
