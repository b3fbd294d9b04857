import { test } from 'tap';
import type { StoreCondition, StoreOp, StoreResult } from '../../src/core/store.ts';
import { MemoryStore } from '../../src/store/memory.ts';
import { FakeAgent } from '../support/manager/manager-agent.ts';
import { ManagerLab, settle } from '../support/manager/manager-lab.ts';

/** A store whose writes a test can block. */
class GatedStore extends MemoryStore {
  #gate: Promise<void> = Promise.resolve();

  /** Blocks all writes. Returns a function that unblocks them. */
  holdUp(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#gate = promise;
    return resolve;
  }

  override async transact(
    conditions: readonly StoreCondition[],
    ops: readonly StoreOp[],
  ): Promise<StoreResult> {
    await this.#gate;
    return await super.transact(conditions, ops);
  }
}

test("a status report that races with a node's leave does not revive the node", async (t) => {
  const store = new GatedStore();
  const lab = await ManagerLab.start({ store });
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha');
  await lab.time.advance(5_000);
  const open = store.holdUp();
  const leave = agent.request('POST', '/weft/v1/leave');
  await settle();
  const report = agent.report([], { portConflicts: [{ protocol: 'tcp', port: 80, holder: 'x' }] });
  await settle();
  open();
  t.equal((await leave).status, 204);
  t.equal((await report).status, 200);
  await lab.time.advance(60_000);
  t.match((await lab.get(`/nodes/${agent.id}`)).body, {
    Status: { State: 'down', Message: 'node left the cluster' },
  });
});

test('a node that reconnects in time is never marked down, even if the cluster store is slow', async (t) => {
  const store = new GatedStore();
  const lab = await ManagerLab.start({ store });
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha');
  await lab.time.advance(4_000);
  agent.kill();
  await lab.time.advance(10_900);
  const states: unknown[] = [];
  store.watch('nodes/', (events) => states.push(...events));
  const open = store.holdUp();
  const other = lab.post('/networks/create', { Name: 'app' });
  await settle();
  const back = agent.connect();
  await lab.time.advance(1_000);
  open();
  t.match(await other, { status: 201 });
  t.equal(await back, 200);
  t.same(states, []);
  t.match((await lab.get(`/nodes/${agent.id}`)).body.Status, { State: 'ready' });
});
