import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'tap';
import { portActivityIn } from '../../../src/io/linux/listeners.ts';
import { createNetns, deleteNetns } from '../../../src/io/linux/netns.ts';
import { runCommand } from '../../../src/io/process.ts';
import { ipBatch } from '../../support/lab/netns-commands.ts';
import { enterNetns } from '../../support/lab/own-netns.ts';

test('a listener on a loopback address is no other port of a task', {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async (t) => {
  const netns = `weft-t${process.pid}pa`;
  await createNetns(netns);
  t.teardown(() => deleteNetns(netns));
  enterNetns(t, netns);
  await ipBatch(undefined, ['link set lo up']);
  await runCommand(['sysctl', '-qw', 'net.ipv6.conf.lo.disable_ipv6=0']);
  const listen = async (host: string, port: number): Promise<void> => {
    const server = createServer().listen(port, host);
    t.teardown(() => server.close());
    await once(server, 'listening');
  };
  const look = (port: number) => portActivityIn(`/run/netns/${netns}`, port);
  await listen('127.0.0.11', 53);
  await listen('::1', 54);
  t.match(await look(80), { isListening: false, hasOtherPort: false });
  await listen('::', 81);
  t.match(await look(80), { isListening: false, hasOtherPort: true });
  t.match(await look(81), { isListening: true, hasOtherPort: false });
});
