import { mock } from 'node:test';
import { type Test, test } from 'tap';
import { macOfIpv4 } from '../../../src/core/net/address.ts';
import {
  type EndpointRecord,
  readEndpointRecord,
  writeEndpointRecord,
} from '../../../src/node/gossip/announcements.ts';
import { SlowStart } from '../../../src/node/gossip/slow-start.ts';
import { STOPPED_CLOCK, timerScope } from '../../support/scopes.ts';

const RECORD: EndpointRecord = {
  ...{ networkId: 'blue', address: 0x0a00_0105, mac: macOfIpv4(0x0a00_0105) },
  ...{ serviceId: 'web', taskId: 'one', state: 'active', primary: true },
};

/** Starts a node whose service `web` has a slow start of 9 s. */
function start(t: Test) {
  const state = { isRestoring: false };
  const announced: string[] = [];
  const slowStart = new SlowStart({
    scope: timerScope(STOPPED_CLOCK),
    announce: (_, value) => {
      const record = value === undefined ? undefined : readEndpointRecord(value);
      announced.push(record === undefined ? 'gone' : `${record.ramp ?? record.state}`);
    },
    durationMsOf: (serviceId) => (serviceId === 'web' ? 9_000 : undefined),
    isRestoring: () => state.isRestoring,
  });
  mock.timers.enable({ apis: ['setTimeout'] });
  /** Announces a change, lets seconds pass, and returns the announcements. */
  const after = (change: Partial<EndpointRecord> | undefined, seconds: number): string => {
    slowStart.announce('key', change && writeEndpointRecord({ ...RECORD, ...change }));
    for (let second = 0; second < seconds; second++) mock.timers.tick(1_000);
    return announced.splice(0).join(' ');
  };
  const end = (): void => {
    mock.timers.reset();
    t.end();
  };
  return { state, after, end };
}

test('the weight of a backend rises from the time at which it becomes active', (t) => {
  const { after, end } = start(t);
  t.equal(after({ state: 'warm' }, 20), 'warm');
  t.equal(after({}, 2), '10 20 30');
  t.equal(after({ names: ['other'] }, 20), '30 40 50 60 70 80 90 active', 'despite other changes');
  t.equal(after({ state: 'draining' }, 1), 'draining');
  t.equal(after({}, 1), '10 20', 'again after a pause');
  t.equal(after(undefined, 20), 'gone');
  end();
});

test('restored backends and those of other services have their full weight', (t) => {
  const { state, after, end } = start(t);
  state.isRestoring = true;
  t.equal(after({}, 1), 'active');
  state.isRestoring = false;
  t.equal(after({ names: ['other'] }, 1), 'active');
  t.equal(after({ serviceId: 'db' }, 1), 'active');
  t.equal(after({}, 0), '10', 'until a container joins the service');
  end();
});
