import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import type { Test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { abortable } from '../../../src/core/promises.ts';
import { Scope } from '../../../src/core/scope.ts';
import type { EngineImage, PullOptions } from '../../../src/io/docker/run-client.ts';
import { listedName } from '../../../src/protocol/docker/image-names.ts';
import { DockerImages } from '../../../src/runtime/docker/docker-images.ts';
import { PulledImages } from '../../../src/runtime/docker/pulled-images.ts';
import { FakeTime } from '../../support/manager/manager-lab.ts';

/** Returns the image that a pull of `app:DIGIT` leaves. */
export function appImage(digit: number): EngineImage {
  const id = `sha256:${String(digit).repeat(64)}`;
  return { id, tags: [`app:${digit}`], digests: [`app@${id}`] };
}

/** Simulates an engine's images on a test clock. The test drives and ends each pull. */
export function imageWorld(t: Test) {
  const folder = mkdtempSync(`${tmpdir()}/weft-images-`);
  const file = `${folder}/pulled-images.json`;
  const time = new FakeTime();
  const root = new Scope({ clock: time, schedule: time.schedule, log: SILENT_LOG });
  t.teardown(() => root.close().then(() => rmSync(folder, { recursive: true })));
  const store = new Map<string, EngineImage>();
  const pulls: (PullOptions & PromiseWithResolvers<void>)[] = [];
  const find = (name: string) =>
    [...store.values()].find(({ id, tags, digests }) =>
      [id, ...tags, ...digests].includes(listedName(name)),
    );
  const client = {
    images: async () => [...store.values()],
    image: async (name: string) => find(name),
    hasImage: async (name: string) => find(name) !== undefined,
    removeImage: async (id: string): Promise<void> => void store.delete(id),
    pull: (_name: unknown, _auth: unknown, options: PullOptions) => {
      const result = Promise.withResolvers<void>();
      pulls.push({ ...options, ...result });
      return abortable(result.promise, options.signal);
    },
  };
  const startAgent = async () => {
    const scope = root.child();
    const pulled = new PulledImages({ scope, client }, file);
    await pulled.loadSaved();
    const images = new DockerImages({ scope, client, pulled, content: () => undefined });
    return { scope, pulled, images };
  };
  const put = (image: EngineImage): void => void store.set(image.id, image);
  return { time, file, store, pulls, client, put, startAgent };
}
