import { Hono } from 'hono';
import { test } from 'tap';
import { limitBody } from '../../../src/protocol/http/body-limit.ts';

const app = new Hono()
  .use(limitBody(4, { path: /^\/large/, bytesMax: 8 }))
  .all('*', async (context) => context.text(await context.req.text()));

const FRAMINGS = {
  'its length': (body: string) => ({ 'content-length': `${body.length}` }),
  'no length': () => ({}),
  'chunks and a false length': () => ({ 'transfer-encoding': 'chunked', 'content-length': '1' }),
};

for (const [name, headersOf] of Object.entries(FRAMINGS)) {
  test(`a body with ${name} passes up to the limit of its path`, async (t) => {
    for (const [method, path, full] of [
      ['POST', '/', '1234'],
      ['DELETE', '/large', '12345678'],
    ] as const) {
      const send = (body: string) => app.request(path, { method, body, headers: headersOf(body) });
      t.equal(await (await send(full)).text(), full);
      t.equal((await send(`${full}x`)).status, 413);
    }
  });
}
