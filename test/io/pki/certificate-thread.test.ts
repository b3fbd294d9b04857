import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { promisify } from 'node:util';
import type { Worker } from 'node:worker_threads';
import { test } from 'tap';
import { certificateMaker } from '../../../src/io/pki/certificate-maker.ts';
import { orderOf } from '../../support/manager/certificates.ts';

test('the certificate signing thread serves concurrent requests, exits when idle, and restarts on demand', async (t) => {
  const exits: Promise<unknown>[] = []; // Each started thread adds one entry.
  const watch = (worker: Worker) => void exits.push(once(worker, 'exit'));
  process.on('worker', watch);
  t.teardown(() => process.off('worker', watch));
  const alive = setInterval(() => {}, 60_000); // An idle thread would not keep this process alive.
  t.teardown(() => clearInterval(alive));
  const maker = certificateMaker(1);
  const nowMs = Date.now();
  const [root] = await Promise.all([maker.newRoot(nowMs), maker.newRoot(nowMs)]);
  t.equal(exits.length, 1, 'one thread served both');
  await exits[0];
  await t.rejects(maker.issue(orderOf('x'), root), { message: /expected a PKCS #10 request/ });
  t.equal(exits.length, 2);
  await exits[1];
});

test('a pending certificate request keeps the process alive, but an idle signing thread does not', async (t) => {
  const module = new URL('../../../src/io/pki/certificate-maker.ts', import.meta.url);
  const program = `import('${module}')
    .then(({ certificateMaker }) => certificateMaker(0x7fffffff).newRoot(Date.now()))
    .then(({ certificate }) => console.log(certificate))`;
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program]);
  t.match(stdout, 'BEGIN CERTIFICATE');
});
