import { type Test, test } from 'tap';
import type { Store } from '../../src/core/store.ts';
import { PARTS } from '../../src/features/manager-parts.ts';
import { MemoryStore } from '../../src/store/memory.ts';
import { FakeAgent } from '../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../support/manager/manager-lab.ts';

interface Work {
  /** Accesses to fields of the stored tasks and services. */
  reads: number;
  /** Keys that transactions have checked. */
  conditions: number;
  writtenBytes: number;
}

/** Returns a store in memory that counts what the manager does with it and with its records. */
function countingStore(work: Work): Store {
  const store = new MemoryStore();
  const counter: ProxyHandler<object> = {
    get(record, field) {
      work.reads += 1;
      return Reflect.get(record, field);
    },
  };
  return {
    get: (key) => store.get(key),
    list: (prefix) => store.list(prefix),
    close: () => store.close(),
    transact(conditions, ops) {
      work.conditions += conditions.length;
      work.writtenBytes += JSON.stringify(ops).length;
      return store.transact(conditions, ops);
    },
    watch: (prefix, onEvents) =>
      store.watch(prefix, (events) =>
        onEvents(
          events.map((event) => {
            if (event.kind !== 'put' || !/^(tasks|services)\//.test(event.entry.key)) return event;
            const value = new Proxy(event.entry.value as object, counter) as never;
            return { ...event, entry: { ...event.entry, value } };
          }),
        ),
      ),
  };
}

/** Counts the work for an idle minute, and for the life of one task, beside services of ten tasks. */
async function workBeside(t: Test, services: number): Promise<Record<'idle' | 'change', Work>> {
  const work: Work = { reads: 0, conditions: 0, writtenBytes: 0 };
  const lab = await ManagerLab.start({ store: countingStore(work), deps: { parts: PARTS } });
  t.teardown(() => lab.stop());
  const count = async (act: () => Promise<void>): Promise<Work> => {
    Object.assign(work, { reads: 0, conditions: 0, writtenBytes: 0 });
    await act();
    return { ...work };
  };
  const create = (name: string, replicas: number, constraint: string) => {
    const task = { Placement: { Constraints: [constraint] } };
    return lab.post('/services/create', serviceSpec(name, replicas, { networks: ['app'], task }));
  };
  const small = await FakeAgent.join(lab, 'small');
  const large = await FakeAgent.join(lab, 'large');
  large.behaviour = () => ['running'];
  await lab.post('/networks/create', {
    Name: 'app',
    IPAM: { Config: [{ Subnet: '10.9.0.0/16' }] },
  });
  for (let at = 0; at < services; at += 1) await create(`s${at}`, 10, 'node.hostname==large');
  await lab.time.advance(2_000);
  t.equal(large.states.size, 10 * services);
  const change = async (): Promise<void> => {
    await create('one', 1, 'node.hostname==small');
    await lab.time.advance(500);
    t.equal(small.assignments?.tasks.length, 1);
    await lab.delete('/services/one');
    await lab.time.advance(500);
    t.equal(small.assignments?.tasks.length, 0);
  };
  // The first use of an index builds it.
  await change();
  return { change: await count(change), idle: await count(() => lab.time.advance(60_000)) };
}

test('a change costs the same work beside 600 and 1,800 tasks, and an idle leader reads no task', async (t) => {
  const few = await workBeside(t, 60);
  const many = await workBeside(t, 180);
  t.ok(few.change.reads > 0);
  t.equal(many.change.reads, few.change.reads);
  t.equal(many.change.conditions, few.change.conditions);
  t.ok(many.change.writtenBytes < 40_000, `${many.change.writtenBytes} bytes: not the whole pool`);
  t.same(many.idle, { reads: 0, conditions: 0, writtenBytes: 0 });
});
