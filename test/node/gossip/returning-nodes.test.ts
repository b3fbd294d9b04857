// Simulation of nodes that die and return, from gossip packets through to the forwarding tables.
// Compares the tables with a full rebuild from the endpoint table.

import { join } from 'node:path';
import { setImmediate as turn } from 'node:timers/promises';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { Json } from '../../../src/core/store.ts';
import type { DataPlaneCommand } from '../../../src/dataplane/commands.ts';
import type { GossipEvent } from '../../../src/gossip/effects.ts';
import { SYSTEM_DISK } from '../../../src/io/disk.ts';
import { DesiredTables } from '../../../src/node/forwarding/desired-tables.ts';
import { TableSync } from '../../../src/node/forwarding/node-tables.ts';
import { EndpointCache } from '../../../src/node/gossip/endpoint-cache.ts';
import { EndpointIndex } from '../../../src/node/gossip/endpoint-index.ts';
import { TASK } from '../../support/samples/endpoint-value.ts';
import { timerScope } from '../../support/scopes.ts';
import { SEED } from '../../support/seed.ts';
import { GossipSim } from '../../support/sim/gossip-sim.ts';
import { placedEndpoints, vtepRecords } from '../oracles/gossip-view.ts';
import { desiredTables } from '../oracles/tables.ts';

const SELF = 'n0';
const OTHERS = ['n1', 'n2', 'n3'];
const LIVES = 12;
/** Interval of virtual time after which the data plane must have caught up. */
const STEP_MS = 50;
/** Downtimes, from too short to be detected to long enough for the members to forget the node. */
const AWAY_MS = [500, 5_000, 20_000, 30_000, 60_000];
const MANAGER = {
  networks: [
    {
      id: 'blue',
      name: 'blue',
      vni: 4096,
      subnet: '10.0.1.0/24',
      gateway: '10.0.1.1',
      ingress: false,
    },
  ],
  services: [
    { id: 'web', name: 'web', ports: [], vips: [{ networkId: 'blue', address: '10.0.1.100' }] },
  ],
};

/** Fake data plane that stores its commands after a short asynchronous delay. */
class Plane {
  readonly isServing = true;
  readonly #held = new Map<string, string>();

  notify(commands: readonly DataPlaneCommand[]): void {
    void this.apply(commands);
  }

  async apply(commands: readonly DataPlaneCommand[]): Promise<void> {
    await undefined;
    for (const command of commands) {
      const key = keyOf(command);
      if (command.kind.startsWith('set')) this.#held.set(key, JSON.stringify(command));
      else this.#held.delete(key);
    }
  }

  get held(): string[] {
    return [...this.#held.values()].sort();
  }
}

function keyOf(command: DataPlaneCommand): string {
  switch (command.kind) {
    case 'setNetwork':
      return `network ${command.vni}`;
    case 'setVtep':
    case 'removeVtep':
      return `vtep ${command.address}`;
    case 'setEndpoint':
    case 'removeEndpoint':
      return `endpoint ${command.address}`;
    case 'setService':
      return 'service';
    default:
      throw new Error(`Not expected: ${command.kind}`);
  }
}

/**
 * Announces a node's VTEP and task after a start. Most restarts announce the same entries as
 * before.
 */
function announce(sim: GossipSim, name: string, life: number): void {
  const { table } = sim.get(name).gossip;
  const host = Number(name.slice(1));
  const set = (key: string, value: Json): void => void table.setLocal(key, value);
  set('vtep', { address: `192.0.2.${host}`, port: life % 5 === 4 ? 4790 : 4789 });
  if (life % 7 === 6) return;
  if (life % 3 === 2) sim.run(300); // The task is restored after gossip has started.
  const taskId = life % 4 === 3 ? `${name}-${life}` : name;
  set(`endpoint/blue/10.0.1.${host}`, { ...TASK, address: `10.0.1.${host}`, taskId });
  sim.announce(name);
}

/** Rebuilds the expected forwarding tables of `SELF` from scratch. */
function expected(sim: GossipSim): string[] {
  const { gossip } = sim.get(SELF);
  const visible = [...gossip.table.visible()];
  const troubled = gossip.members().filter(({ state }) => state === 'suspect');
  const suspects = new Set(troubled.map(({ name }) => name));
  const tables = desiredTables({
    ...MANAGER,
    endpoints: placedEndpoints(visible, SELF, suspects),
    vteps: vtepRecords(visible, SELF).map((vtep) => ({ ...vtep, slot: 0 })),
  });
  return Array.from(tables.values(), (command) => JSON.stringify(command)).sort();
}

test('the forwarding tables match the endpoint table while nodes die and return', async (t) => {
  const plane = new Plane();
  const view = new EndpointIndex(SELF);
  const desired = new DesiredTables(view, (vteps) => vteps.map((vtep) => ({ ...vtep, slot: 0 })));
  const sync = new TableSync(plane, SILENT_LOG, () => desired.changes());
  const file = join(t.testdir(), 'endpoints.jsonl');
  const scope = timerScope();
  const cache = new EndpointCache(
    { disk: SYSTEM_DISK, scope, view, graceTimes: () => undefined, onChanged: () => {} },
    { path: file },
  );
  // The leader gives every node up, so the tables show exactly the live members.
  cache.judge({ nodes: [] });
  t.teardown(() => scope.close());
  const returned: string[] = [];
  const handle = (event: GossipEvent): void => {
    if (event.kind === 'member') cache.setMember(event.member.name, event.member.state);
    else if (event.kind === 'endpoints') cache.change(event);
    else return;
    if (event.kind === 'member' && event.change === 'returned') returned.push(event.member.name);
    void sync.sync();
  };
  const sim = new GossipSim({
    seed: SEED,
    loss: 0.05,
    compression: false,
    onEvent: ({ name }, event) => name === SELF && handle(event),
  });
  desired.define({ ...MANAGER, taskPorts: [] });
  await sync.sync();
  sim.addMany(1 + OTHERS.length);
  for (const name of OTHERS) announce(sim, name, 0);

  let wrong: unknown;
  const run = async (durationMs: number, when: string): Promise<void> => {
    for (let ranMs = 0; ranMs < durationMs && wrong === undefined; ranMs += STEP_MS) {
      sim.run(STEP_MS);
      await turn();
      const [held, wanted] = [plane.held, expected(sim)];
      if (held.join() !== wanted.join()) wrong = { when, atMs: sim.nowMs, held, wanted };
    }
  };
  await run(5_000, 'joined');
  for (let life = 1; life <= LIVES && wrong === undefined; life++) {
    const name = OTHERS[Math.floor(sim.random.next() * OTHERS.length)] ?? SELF;
    const awayMs = AWAY_MS[Math.floor(sim.random.next() * AWAY_MS.length)] ?? 0;
    sim.kill(name);
    await run(awayMs, `${name} is away for ${awayMs} ms before life ${life}`);
    sim.add(name, life % 2 === 0 ? [SELF] : OTHERS, 1 + life);
    announce(sim, name, life);
    await run(10_000, `${name} is back in life ${life}`);
  }
  t.equal(wrong, undefined, `replay with --seed ${SEED}`);
  t.ok(returned.length > 0, `${returned.length} had been declared dead`);
});
