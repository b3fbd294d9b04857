import type { ServerResponse } from 'node:http';
import { type Test, test } from 'tap';
import { lines, startFakeAgent, type WeftOptions, weft } from '../../../cli/fake-agent.ts';

async function run(t: Test, Stdout: string, ExitCode: number, options: WeftOptions = {}) {
  const messages = [{ TaskID: 'task' }, { Stdout }, { Stdout: 'end\n' }, { ExitCode }];
  const agent = await startFakeAgent(t, {
    'POST /weft/services/db/run': (_: number, response: ServerResponse) =>
      response.end(lines(...messages.map((message) => JSON.stringify(message)))),
  });
  const result = await weft(agent, ['service', 'run', 'db', 'dump'], options);
  return { ...result, requests: agent.requests.length };
}

test('`service run` refuses a file as input, and warns about a pipe', async (t) => {
  t.has(await run(t, 'a\n', 0), { code: 0, stdout: 'a\nend\n', stderr: '' });
  t.match(await run(t, 'a\n', 0, { redirectedInput: 'file' }), {
    code: 1,
    stderr:
      /^weft: Cannot run dump with service db: the task gets no input: use "weft service exec/,
    requests: 0,
  });
  t.match(await run(t, 'a\n', 0, { redirectedInput: 'pipe' }), {
    code: 0,
    stderr: /^weft: The task gets no input/,
  });
});

test('`service run` fails if the log has changed output that no terminal shows', async (t) => {
  for (const [text, reason] of [
    ['PGDMP\uFFFD', 'bytes of its output were replaced'],
    ['weft: output is missing here: the task wrote too fast\n', 'a part of its output is missing'],
  ] as const) {
    t.match(await run(t, text, 0), { code: 1, stdout: /end\n$/, stderr: `with 0, but ${reason}` });
    t.match(await run(t, text, 7), { code: 7, stderr: `with 7, but ${reason}` });
    t.has(await run(t, text, 0, { isInteractive: true }), { code: 0, stderr: '' });
  }
});
