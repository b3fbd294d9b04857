import { test } from 'tap';
import { z } from 'zod';
import { serviceSpecSchema } from '../../../src/protocol/docker/service-schema.ts';
import { parseBody, withSchemaCase } from '../../../src/protocol/http/request-body.ts';

const schema = z.strictObject({
  HealthCheck: z.strictObject({ Test: z.array(z.string()) }).exactOptional(),
  Ports: z.array(z.strictObject({ TargetPort: z.number() })).exactOptional(),
  Labels: z.record(z.string(), z.string()).exactOptional(),
  Count: z.number().default(1),
});

test("JSON fields of API requests get the schema's letter case at every depth, but label names stay unchanged", (t) => {
  t.same(
    withSchemaCase(schema, {
      Healthcheck: { test: ['CMD', 'x'] },
      ports: [{ targetport: 80 }, { TARGETPORT: 81 }],
      labels: { Ports: 'a', ports: 'b' },
      count: 3,
      Other: 1,
    }),
    {
      HealthCheck: { Test: ['CMD', 'x'] },
      Ports: [{ TargetPort: 80 }, { TargetPort: 81 }],
      Labels: { Ports: 'a', ports: 'b' },
      Count: 3,
      Other: 1,
    },
  );
  t.end();
});

test('two spellings of one JSON field merge as in Go, and the later value wins', (t) => {
  t.same(withSchemaCase(schema, { count: 2, Count: 3 }), { Count: 3 });
  t.same(withSchemaCase(schema, { Count: 3, count: 2 }), { Count: 2 });
  t.same(withSchemaCase(schema, { Labels: { a: '1', b: '1' }, labels: { b: '2' } }), {
    Labels: { a: '1', b: '2' },
  });
  t.end();
});

test('normalizing the letter case of JSON fields leaves non-object values unchanged', (t) => {
  for (const value of [null, 1, 'x', [1], undefined]) t.equal(withSchemaCase(schema, value), value);
  t.same(withSchemaCase(schema, { Ports: 'x' }), { Ports: 'x' });
  t.end();
});

test("the API accepts the spelling HealthCheck of Docker's API reference", (t) => {
  const spec = parseBody(
    serviceSpecSchema,
    JSON.stringify({
      Name: 'web',
      TaskTemplate: { ContainerSpec: { Image: 'x', HealthCheck: { Test: ['CMD-SHELL', 'true'] } } },
    }),
  );
  t.same(spec.TaskTemplate.ContainerSpec.Healthcheck, { Test: ['CMD-SHELL', 'true'] });
  t.end();
});
