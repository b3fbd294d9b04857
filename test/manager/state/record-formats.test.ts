import { test } from 'tap';
import type { Json } from '../../../src/core/store.ts';
import { RecordFormats } from '../../../src/manager/state/record-formats.ts';
import { MemoryStore } from '../../../src/store/memory.ts';
import { SealedStore } from '../../../src/store/sealed.ts';

const STATE_KEY = new Uint8Array(32);
const SERVICE = 'services/a';

/** Record formats in which version 2 of a service has `names` instead of `name`. */
const NEXT = new RecordFormats({ services: [({ name }) => ({ names: [name] })] });

test('old records in the cluster store are migrated on read and stored in the latest format on write', async (t) => {
  const below = new MemoryStore();
  const old = new SealedStore(below, STATE_KEY, new RecordFormats({}));
  const put = async (store: SealedStore, key: string, value: Json) =>
    void (await store.transact([], [{ kind: 'put', key, value }]));
  await put(old, SERVICE, { name: 'web' });
  await put(old, 'nodes/a', { name: 'host1' });
  t.same((await old.get(SERVICE))?.value, { name: 'web' }, 'version 1 has no version field');

  const store = new SealedStore(below, STATE_KEY, NEXT);
  const migrated = { names: ['web'] };
  t.same((await store.get(SERVICE))?.value, migrated);
  t.same((await store.get('nodes/a'))?.value, { name: 'host1' }, 'another table');
  await put(store, SERVICE, { names: ['web', 'www'] });
  const { entries } = await store.list('services/');
  t.same(entries[0]?.value, { names: ['web', 'www'] }, 'what was stored in version 2');
  await t.rejects(old.get(SERVICE), {
    detail: { code: 'RECORD_VERSION', key: SERVICE, found: 2, supported: 1 },
    message: /was written by a newer weft \(format 2; this one reads up to 1\)$/,
  });
});

test('service and task records keep the spelling HealthCheck in the cluster store', (t) => {
  const formats = new RecordFormats();
  const task = (name: string) => ({
    ContainerSpec: { [name]: { Test: ['NONE'] }, Labels: { HealthCheck: 'a', Healthcheck: 'b' } },
  });
  const records = (name: string) => ({
    [SERVICE]: {
      spec: { TaskTemplate: task(name) },
      previous: { spec: { TaskTemplate: task(name) } },
    },
    'tasks/a': { spec: task(name) },
  });
  const stored: Record<string, Json> = records('HealthCheck');
  for (const [key, record] of Object.entries(records('Healthcheck'))) {
    t.strictSame(formats.write(key, record), stored[key], `writes ${key}`);
    t.strictSame(formats.read(key, stored[key] ?? null), record, `reads ${key}`);
  }
  t.end();
});

test("the cluster's record has version 2 only while it encrypts every network", (t) => {
  const formats = new RecordFormats();
  for (const [record, version] of [
    [{ id: 'a' }, {}],
    [{ id: 'a', encryption: 'per-network' }, {}],
    [{ id: 'a', encryption: 'between-sites' }, { formatVersion: 2 }],
    [{ id: 'a', encryption: 'all' }, { formatVersion: 2 }],
  ] as const) {
    const stored = formats.write('cluster', record);
    t.strictSame(stored, { ...record, ...version });
    t.strictSame(formats.read('cluster', stored), record);
  }
  t.end();
});

test("a service's record has version 2 only while it or its rollback has a protected route", (t) => {
  const formats = new RecordFormats();
  const spec = { TaskTemplate: { ContainerSpec: {} } };
  const routes = (options: object) => ({
    routes: [{ host: 'a.test', prefix: '', port: 80, ...options }],
  });
  for (const [fields, version] of [
    [routes({ compress: true }), {}],
    [routes({ auth: 'staff' }), { formatVersion: 2 }],
    [{ previous: { spec, ...routes({ from: ['::1'] }) } }, { formatVersion: 2 }],
  ] as const) {
    const record = { spec, ...fields };
    t.strictSame(formats.write(SERVICE, record), { ...record, ...version });
    t.strictSame(formats.read(SERVICE, { ...record, ...version }), record);
  }
  t.throws(() => new RecordFormats({}).read(SERVICE, { spec, formatVersion: 2 }), {
    name: 'NewerFormatError',
  });
  t.end();
});
