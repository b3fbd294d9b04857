import { test } from 'tap';
import { z } from 'zod';
import { parseBody } from '../../../src/protocol/http/request-body.ts';
import { readQuery } from '../../../src/protocol/http/route-server.ts';

test('a schema without its own message names the field and the expected value once', async (t) => {
  const body = z.strictObject({ Path: z.string() });
  for (const [text, message] of [
    ['{}', 'Invalid Path: expected string; nothing was given'],
    ['{"Path":5}', 'Invalid Path: expected string; 5 was given'],
    ['[]', 'Invalid request body: expected object'],
  ] as const) {
    t.throws(() => parseBody(body, text), { message }, text);
  }
  t.throws(() => readQuery({ type: 'MX' }, z.object({ type: z.enum(['A', 'PTR']) })), {
    message: 'Invalid type: expected one of "A"|"PTR", received "MX"',
  });
});
