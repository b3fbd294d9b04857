// Client and server for the tests of traffic rules. Echoes on TCP ports 80 and 5432 and UDP port 80.
// Reads one JSON command per line, and prints one JSON result per command.
import { execFile } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer, isIPv6 } from 'node:net';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';

/** Attempt to reach a server. */
export interface Probe {
  readonly address: string;
  readonly traffic: 'tcp80' | 'tcp5432' | 'udp80' | 'ping';
  /** Time after which the probe counts as `silent`. */
  readonly waitMs: number;
}

export type ProbeResult = 'ok' | 'reset' | 'silent' | `error ${string}`;

/** Probes to run, or an address to which datagrams go until the process ends. */
export type ProbeCommand = { readonly probes: readonly Probe[] } | { readonly flood: string };

/** Round trips of a probe. The flow is on the fast path before the last ones. */
const ROUNDS = 12;
const DATAGRAM_INTERVAL_MS = 5;
/** Maximum number of concurrent TCP probes. */
const TCP_PROBES_MAX = 4;
const REPEAT_MS = 250;
/** UDP port of floods, on which nothing listens. */
const FLOOD_PORT = 9;

function byTcp(host: string, port: number, waitMs: number): Promise<ProbeResult> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, noDelay: true, timeout: waitMs }, () => socket.write('x'));
    const end = (result: ProbeResult): void => {
      socket.destroy();
      resolve(result);
    };
    let echoes = 0;
    socket.on('data', () => (++echoes < ROUNDS ? socket.write('x') : end('ok')));
    socket.on('timeout', () => end('silent'));
    socket.on('error', ({ code }: NodeJS.ErrnoException) =>
      end(code === 'ECONNREFUSED' ? 'reset' : `error ${code}`),
    );
  });
}

async function byUdp(host: string, waitMs: number): Promise<ProbeResult> {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  const send = (): void => socket.send('x', 80, host, () => {});
  const repeat = setInterval(send, REPEAT_MS);
  let echoes = 0;
  await new Promise<void>((resolve) => {
    setTimeout(resolve, waitMs).unref();
    socket.on('message', () => {
      repeat.refresh();
      if (++echoes === ROUNDS) resolve();
      else setTimeout(() => echoes < ROUNDS && send(), DATAGRAM_INTERVAL_MS);
    });
    send();
  });
  const result = echoes > 0 ? 'ok' : 'silent';
  echoes = ROUNDS;
  clearInterval(repeat);
  socket.close();
  return result;
}

/** Returns the addresses that answer. One shell starts all pings, because Node forks slowly. */
async function answeringPings(probes: readonly Probe[]): Promise<readonly string[]> {
  const commands = probes.map(
    ({ address, waitMs }) =>
      `ping -nq -c1 -i.25 -w${waitMs / 1_000} ${address} >&2 && echo ${address} &`,
  );
  const { stdout } = await promisify(execFile)('sh', ['-c', `${commands.join('')} wait`]);
  return stdout.split('\n');
}

/** Runs the TCP probes a few at a time, so that a busy machine still answers within a second. */
async function runAll(probes: readonly Probe[]): Promise<readonly ProbeResult[]> {
  const results: ProbeResult[] = [];
  const queue = probes.entries();
  const work = async (): Promise<void> => {
    for (const [index, { address, traffic, waitMs }] of queue) {
      if (traffic === 'tcp80') results[index] = await byTcp(address, 80, waitMs);
      if (traffic === 'tcp5432') results[index] = await byTcp(address, 5432, waitMs);
    }
  };
  await Promise.all(Array.from({ length: TCP_PROBES_MAX }, work));
  const pings = answeringPings(probes.filter(({ traffic }) => traffic === 'ping'));
  return await Promise.all(
    probes.map(async ({ address, traffic, waitMs }, index) => {
      if (traffic === 'ping') return (await pings).includes(address) ? 'ok' : 'silent';
      return results[index] ?? (await byUdp(address, waitMs));
    }),
  );
}

const floods: (() => void)[] = [];

/** Adds a flood. All share one timer, so that the agent wakes up once for their datagrams. */
function flood(host: string): void {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  floods.push(() => socket.send('x', FLOOD_PORT, host, () => {}));
  if (floods.length > 1) return;
  setInterval(() => {
    for (const send of floods) send();
  }, 4 * DATAGRAM_INTERVAL_MS);
}

for (const port of [80, 5432]) {
  const server = createServer({ noDelay: true }, (socket) =>
    socket.on('error', () => {}).pipe(socket),
  );
  await once(server.listen(port), 'listening');
}
const echo = createSocket('udp6');
echo.on('message', (data, from) => echo.send(data, from.port, from.address, () => {}));
await once(echo.bind(80), 'listening');
console.log('ready');
for await (const line of createInterface(process.stdin)) {
  const command: ProbeCommand = JSON.parse(line);
  if ('flood' in command) flood(command.flood);
  console.log(JSON.stringify('probes' in command ? await runAll(command.probes) : []));
}
