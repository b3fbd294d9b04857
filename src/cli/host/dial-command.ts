import { once } from 'node:events';
import { createConnection, type Socket } from 'node:net';
import { Duplex, PassThrough, type Readable, type Writable } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import { reasonOf } from '../../io/http/http-client.ts';
import { agentAddress } from '../common/agent-client.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { localSocket } from '../common/local-socket.ts';
import { serveTunnel } from '../common/ssh-tunnel.ts';
import { isAgentStarting } from '../common/starting-agent.ts';

const START_RETRY_MS = 250;

/** Defines `weft dial-stdio`, which `-H ssh://` runs on the other host. */
export function fillDialStdio(command: WeftCommand, { terminal }: Cli): void {
  command
    .option('--multiplex', 'Carry many connections, as CONNECT streams of HTTP/2')
    .action(async ({ multiplex }: { readonly multiplex?: boolean }) => {
      const { host } = command.optsWithGlobals<{ readonly host?: string }>();
      const local = await localSocket(terminal, host);
      const address = agentAddress(host, terminal.env, local);
      if (address.kind !== 'unix') throw usageError('Cannot dial tcp://: expected unix://');
      const dial = () => connectToAgent(address.path, address.path === local);
      const { stdin, stdout } = terminal.streams();
      const carried = multiplex
        ? serveTunnel(linkOf(stdin, stdout), dial)
        : carryOne(stdin, stdout, dial);
      await carried.finally(() => stdin.destroy());
    });
}

/** Joins two streams. The link's errors must not reach standard output, where they are fatal. */
function linkOf(readable: Readable, output: Writable): Duplex {
  const writable = new PassThrough();
  writable.pipe(output);
  return Duplex.from({ readable, writable } as never); // Node's types allow only web streams.
}

async function carryOne(
  input: Readable,
  output: Writable,
  dial: () => Promise<Socket>,
): Promise<void> {
  const socket = await dial();
  input.pipe(socket).pipe(output);
  await new Promise((resolve) => socket.once('end', resolve).on('error', resolve));
  socket.destroy();
}

/** Connects to the agent's socket, and waits while the agent is starting. */
async function connectToAgent(path: string, isDefault: boolean): Promise<Socket> {
  for (;;) {
    const socket = createConnection({ path, allowHalfOpen: true });
    try {
      await once(socket, 'connect');
      return socket;
    } catch (cause) {
      const { code = 'UNKNOWN' } = cause as NodeJS.ErrnoException;
      const isAbsent = code === 'ENOENT' || code === 'ECONNREFUSED';
      if (!isAbsent || !isAgentStarting(path, isDefault)) {
        const advice = isAbsent ? 'is the agent running there?' : 'only root can use the socket';
        throw refused(`Cannot connect to ${path}: ${reasonOf(code)}; ${advice}`, { cause });
      }
    }
    await delay(START_RETRY_MS);
  }
}
