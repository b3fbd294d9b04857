import { test } from 'tap';
import type { Random } from '../../../src/core/capabilities.ts';
import {
  certificateLifeMs,
  renewalDelayMs,
  renewalRetryMs,
  validityFrom,
} from '../../../src/protocol/pki/certificate-life.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;
const NOW_MS = Date.UTC(2026, 5, 1);

/** Returns a random source that always yields `value`. */
function always(value: number): Random {
  return { next: () => value, bytes: (length) => new Uint8Array(length) };
}
const [LEAST, MOST] = [always(0), always(1 - Number.EPSILON)];

test('the certificate lifetime is 90 days unless the cluster configures one hour or more', (t) => {
  t.equal(certificateLifeMs(), 90 * DAY_MS);
  t.equal(certificateLifeMs(HOUR_MS), HOUR_MS);
  t.equal(certificateLifeMs(HOUR_MS - 1), 90 * DAY_MS);
  t.equal(certificateLifeMs(0), 90 * DAY_MS);
  t.equal(certificateLifeMs(1_000 * DAY_MS), 1_000 * DAY_MS);
  t.end();
});

test('a certificate is backdated by a tenth of its lifetime, between one hour and two days', (t) => {
  for (const [lifeMs, backMs] of [
    [HOUR_MS, HOUR_MS],
    [10 * DAY_MS, DAY_MS],
    [90 * DAY_MS, 2 * DAY_MS],
  ] as const) {
    t.same(validityFrom(NOW_MS, lifeMs), {
      notBeforeMs: NOW_MS - backMs,
      notAfterMs: NOW_MS + lifeMs,
    });
  }
  for (const lifeMs of [10 * HOUR_MS, DAY_MS, 20 * DAY_MS, 90 * DAY_MS]) {
    const validity = validityFrom(NOW_MS, lifeMs);
    const behindMs = NOW_MS - validity.notBeforeMs;
    t.ok(
      NOW_MS + renewalDelayMs(validity, MOST, NOW_MS - behindMs) < validity.notAfterMs,
      'the slowest clock renews in time',
    );
  }
  t.end();
});

test('a certificate is renewed after 10 to 20 % of its lifetime, counted from issuance', (t) => {
  for (const lifeMs of [HOUR_MS, 2 * HOUR_MS, DAY_MS, 90 * DAY_MS]) {
    const validity = validityFrom(NOW_MS, lifeMs);
    t.equal(renewalDelayMs(validity, LEAST, NOW_MS), lifeMs / 10);
    t.equal(Math.round(renewalDelayMs(validity, MOST, NOW_MS)), lifeMs / 5);
    t.equal(renewalDelayMs(validity, MOST, NOW_MS + lifeMs / 2), 0, 'overdue');
    t.equal(renewalDelayMs(validity, MOST, validity.notBeforeMs - 1), 0, 'not valid yet');
  }
  const foreign = { notBeforeMs: NOW_MS, notAfterMs: NOW_MS + 10 * MINUTE_MS };
  t.equal(renewalDelayMs(foreign, LEAST, NOW_MS), MINUTE_MS, 'not backdated');
  t.end();
});

test('certificate renewal retries back off exponentially, with a cap based on the certificate’s lifetime', (t) => {
  const waits = (lifeMs: number, random: Random) =>
    [1, 2, 3, 4, 8, 12, 5_000].map(
      (failures) => renewalRetryMs(failures, validityFrom(NOW_MS, lifeMs), random) / 1_000,
    );
  t.same(waits(90 * DAY_MS, LEAST), [5, 10, 20, 40, 640, 3_600, 3_600]);
  t.same(waits(HOUR_MS, LEAST), [5, 10, 20, 40, 180, 180, 180]);
  t.same(waits(HOUR_MS, MOST).map(Math.round), [3, 5, 10, 20, 90, 90, 90]);
  t.end();
});
