import type { ServerResponse } from 'node:http';
import { test } from 'tap';
import { startFakeAgent, weft } from '../../../cli/fake-agent.ts';

test('prepare-shutdown names a hang once, also one that begins during the drain', async (t) => {
  let drain: ServerResponse | undefined;
  const agent = await startFakeAgent(t, {
    'POST /weft/shutdown/prepare': (_: number, response: ServerResponse) => {
      drain = response.writeHead(200, { 'content-type': 'application/json' });
    },
    'GET /weft/status': (times: number) => {
      if (times > 4 && drain?.writableEnded === false) drain.end('{"runningTasks":["db.1"]}');
      return times > 2 ? { hangs: ['the engine hangs'] } : {};
    },
  });
  t.match(await weft(agent, ['prepare-shutdown']), {
    code: 1,
    stderr: /^Warning: .* because the engine hangs\n.*in time: db.1\n$/,
  });
});
