import { test } from 'tap';
import { fromBigInt, INT64_MAX } from '../../src/core/int64.ts';
import { startFakeAgent, weft } from './fake-agent.ts';

const ID = 'svcsvcsvcsvcsvcsvcsvcsvcs';
const LARGE = fromBigInt(INT64_MAX);
const SERVICE = {
  ID,
  Version: { Index: 7 },
  Spec: {
    Name: 'web',
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: {
      ContainerSpec: { Command: ['x'], Ulimits: [{ Name: 'memlock', Hard: LARGE, Soft: LARGE }] },
      Resources: { Limits: { MemoryBytes: LARGE } },
      ForceUpdate: fromBigInt(17979647941376315n),
    },
    Mode: { Replicated: { Replicas: 1 } },
  },
};

test('`service inspect` prints 64-bit integers exactly', async (t) => {
  const agent = await startFakeAgent(t, { 'GET /services/web': SERVICE });
  t.match((await weft(agent, ['service', 'inspect', 'web'])).stdout, `"Soft": ${INT64_MAX}`);
  const format = '{{.Spec.TaskTemplate.ForceUpdate}} {{json .Spec.TaskTemplate.Resources}}';
  t.equal(
    (await weft(agent, ['service', 'inspect', '--format', format, 'web'])).stdout,
    `17979647941376315 {"Limits":{"MemoryBytes":${INT64_MAX}}}\n`,
  );
});

for (const [flags, counter] of [
  [['--label-add', 'a=b'], 17979647941376315n],
  [['--force'], 17979647941376316n],
] as const) {
  test(`\`service update ${flags.join(' ')}\` sends 64-bit integers back exactly`, async (t) => {
    const agent = await startFakeAgent(t, {
      'GET /services/web': SERVICE,
      [`POST /services/${ID}/update`]: {},
    });
    const result = await weft(agent, ['service', 'update', '-d', ...flags, 'web']);
    t.equal(result.code, 0, result.stderr);
    const sent = JSON.stringify(agent.requests.at(-1)?.body);
    t.match(sent, `"ForceUpdate":${counter}`);
    t.match(sent, `"Hard":${INT64_MAX},"Soft":${INT64_MAX}`);
    t.match(sent, `"MemoryBytes":${INT64_MAX}`);
  });
}
