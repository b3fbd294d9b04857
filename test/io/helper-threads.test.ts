import { once } from 'node:events';
import { test } from 'tap';
import { stopThreads } from '../../src/io/threads/helper-threads.ts';
import { IdleThread } from '../../src/io/threads/idle-thread.ts';

const LOADED = 42;
const sourceOf = (path: string) => JSON.stringify(import.meta.resolve(`../../src/io/${path}`));
const MODULE = `import ${sourceOf('linux/ffi.ts')};
  import { serveRequests } from ${sourceOf('threads/serve-requests.ts')};
  process.exitCode = ${LOADED};
  serveRequests(() => new Promise(() => {}));`;

test('a thread that is stopped at its start loads its native code first', async (t) => {
  const url = new URL(`data:text/javascript,${encodeURIComponent(MODULE)}`);
  const thread = new IdleThread(url, 60_000, 'exited');
  for (const stop of [() => thread.close(), stopThreads]) {
    const exit = once(process, 'worker').then(([worker]) => once(worker, 'exit'));
    const answer = thread.ask('request').catch(String);
    await stop();
    t.same(await Promise.all([exit, answer]), [[LOADED], 'Error: exited']);
  }
});
