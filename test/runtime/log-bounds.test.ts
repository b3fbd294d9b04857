import { test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { EngineRefusal } from '../../src/io/docker/engine-client.ts';
import { LogBounds } from '../../src/runtime/log-bounds.ts';

const ON = { removesImages: false, boundsLogs: true };
const OFF = { ...ON, boundsLogs: false };
const CONTAINER = { image: 'app', labels: {} };
const PLAIN = { Type: 'json-file', Config: {} };
const BOUNDED = { name: 'json-file', options: { 'max-size': '10m', 'max-file': '5' } };

test('a log is bounded only if nobody has configured it', async (t) => {
  const options = { tag: 'x' };
  const [own, usual] = [
    { name: 'json-file', options: {} },
    { name: 'syslog', options },
  ];
  for (const [settings, service, engine, expected] of [
    [ON, {}, PLAIN, BOUNDED],
    [undefined, {}, PLAIN, undefined],
    [{ ...OFF, logDriver: usual }, { logOptions: options }, PLAIN, undefined],
    [OFF, { logDriver: own }, PLAIN, own],
    [{ ...ON, logDriver: usual }, { logDriver: own }, PLAIN, own],
    [{ ...ON, logDriver: usual }, { logOptions: options }, PLAIN, { name: '', options }],
    [{ ...ON, logDriver: usual }, {}, PLAIN, usual],
    [ON, {}, { Type: 'journald' }, undefined],
    [ON, {}, { ...PLAIN, Config: options }, undefined],
  ] as const) {
    const client = { defaultLogging: async () => engine };
    const bounds = new LogBounds({ log: SILENT_LOG, client, settings: () => settings }, 'node');
    t.strictSame((await bounds.apply({ ...CONTAINER, ...service })).logDriver, expected);
  }
});

test('the engine is asked once per connection, and again after a refusal', async (t) => {
  const answers = [undefined, PLAIN, { Type: 'local' }];
  const defaultLogging = async () =>
    answers.shift() ?? Promise.reject(new EngineRefusal(403, 'no'));
  const bounds = new LogBounds(
    { log: SILENT_LOG, client: { defaultLogging }, settings: () => ON },
    'node',
  );
  const next = async () => (await bounds.apply(CONTAINER)).logDriver;
  t.strictSame(await Promise.all([next(), next(), next()]), [undefined, BOUNDED, BOUNDED]);
  bounds.disconnected();
  t.equal(await next(), undefined);
});
