import { once } from 'node:events';
import { connect } from 'node:http2';
import type { Socket } from 'node:net';
import { type Duplex, duplexPair } from 'node:stream';
import { test } from 'tap';
import { serveTunnel } from '../../../src/cli/common/ssh-tunnel.ts';

const ENDS: readonly [string, (link: Duplex, stream: Duplex) => unknown, boolean][] = [
  ['the client ends its input', (_, stream) => stream.end(), true],
  ['the client cancels', (_, stream) => stream.destroy(new Error('gone')), false],
  ['ssh ends', (link) => link.end(), false],
];
for (const [name, end, isComplete] of ENDS) {
  test(`the agent sees ${isComplete ? 'a half' : 'a full'} close if ${name}`, async (t) => {
    const [[near, far], [socket, agent]] = [duplexPair(), duplexPair()];
    void serveTunnel(far, async () => socket as Socket);
    const session = connect('http://weft', { createConnection: () => near }).on('error', () => {});
    t.teardown(() => session.destroy());
    const stream = session.request({ ':method': 'CONNECT', ':authority': 'weft' });
    stream.on('error', () => {}).write('half of a dump');
    await once(agent, 'data');
    end(near, stream);
    await Promise.race([once(socket, 'finish'), once(socket, 'close')]);
    t.equal(socket.writableEnded, isComplete);
  });
}
