import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';
import { test } from 'tap';
import { notifyReady } from '../../../src/io/linux/service-readiness.ts';
import { systemLog } from '../../../src/io/system.ts';

const NAME = `${tmpdir()}/weft-notify-${process.pid}`;

for (const [kind, variable] of Object.entries({ UNIX: NAME, ABSTRACT: `@${NAME}` })) {
  test(`notifyReady sends READY=1 to a socket of the kind ${kind}`, async (t) => {
    const socat = spawn('socat', ['-d', '-d', '-u', `${kind}-RECV:${NAME}`, '-']);
    t.teardown(() => socat.kill());
    await new Promise<void>((resolve) => {
      createInterface(socat.stderr).on('line', (line) => /transfer loop/.test(line) && resolve());
    });
    process.env.NOTIFY_SOCKET = variable;
    notifyReady(systemLog('warn'));
    delete process.env.NOTIFY_SOCKET;
    t.equal(String(await once(socat.stdout, 'data')), 'READY=1');
  });
}
