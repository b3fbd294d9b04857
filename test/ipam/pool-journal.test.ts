import { deepStrictEqual, ok } from 'node:assert/strict';
import { test } from 'tap';
import { formatIpv4 } from '../../src/core/net/address.ts';
import { allocateAddress, createPool, releaseHolder, usage } from '../../src/ipam/pool.ts';
import {
  claimIn,
  JOURNAL_MAX,
  type JournaledPool,
  releaseIn,
  settled,
  usageOf,
} from '../../src/ipam/pool-journal.ts';
import { seededRandom } from '../support/seed.ts';

test('a pool with a journal has the holders of a plain pool, and its document lists every address in use', (t) => {
  const random = seededRandom(1);
  let stored: JournaledPool = { pool: createPool({ subnet: '10.1.0.0/22' }) };
  let plain = stored.pool;
  const held: { holder: string; address: string }[] = [];
  let wasFull = false;
  for (let step = 0; step < 5_000; step += 1) {
    const isFull = held.length === usage(plain).capacity;
    wasFull ||= isFull;
    if (!isFull && random.next() < (wasFull ? 0.4 : 0.8)) {
      const request = {
        holder: `h${step}`,
        kind: random.next() < 0.002 ? 'node' : 'task',
      } as const;
      const claim = claimIn(stored, request);
      // The plain pool refuses an address that is in use.
      plain = allocateAddress(plain, { ...request, ...claim.addresses }).pool;
      held.push({ ...request, ...claim.addresses });
      stored = claim.stored;
    } else {
      const [{ holder = '' } = {}] = held.splice(Math.floor(random.next() * held.length), 1);
      stored = releaseIn(releaseIn(stored, holder), holder);
      plain = releaseHolder(plain, holder);
    }
    if (step % 50 !== 0) continue;
    deepStrictEqual(settled(stored).allocations, plain.allocations);
    deepStrictEqual(usageOf(stored), usage(plain));
    const listed = new Set(stored.pool.allocations.map(([address]) => formatIpv4(address)));
    ok(held.every(({ address }) => listed.has(address)));
  }
  t.ok(wasFull, 'the last address was allocated');
  t.end();
});

test('a large pool is written once per full journal', (t) => {
  let stored: JournaledPool = { pool: createPool({ subnet: '10.1.0.0/16' }) };
  const claim = (holder: string) => claimIn(stored, { holder, kind: 'task' }).stored;
  for (let index = 0; index < 1_000; index += 1) stored = claim(`old${index}`);
  const documents = new Set<unknown>();
  for (let index = 0; index < 4 * JOURNAL_MAX; index += 1) {
    stored = releaseIn(claim(`new${index}`), `old${index}`);
    documents.add(stored.pool);
  }
  t.equal(documents.size, 5);
  t.end();
});
