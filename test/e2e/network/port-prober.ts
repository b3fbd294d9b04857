// Client process that finds out which ports answer. Reads one JSON command per line, and prints one
// JSON line per result.
import { createSocket } from 'node:dgram';
import { connect, isIPv6 } from 'node:net';
import { createInterface } from 'node:readline';

export interface ProbeTarget {
  readonly protocol: 'tcp' | 'udp';
  readonly host: string;
  readonly port: number;
}

/** `probe` tries each target once. `flood` tries all targets continuously, until `end`. */
export type ProbeCommand =
  | { readonly do: 'probe' | 'flood'; readonly targets: readonly ProbeTarget[] }
  | { readonly do: 'end' };

const TIMEOUT_MS = 15_000;
const FLOOD_INTERVAL_MS = 20;

/** Returns `open`, `silent`, or an error code such as `ECONNREFUSED`. */
function probe({ protocol, host, port }: ProbeTarget, timeoutMs: number): Promise<string> {
  const { promise, resolve } = Promise.withResolvers<string>();
  const failed = (error: NodeJS.ErrnoException): void => resolve(String(error.code));
  const silence = setTimeout(resolve, timeoutMs, 'silent');
  void promise.then(() => clearTimeout(silence));
  if (protocol === 'tcp') {
    const socket = connect({ host, port }, () => resolve('open')).on('error', failed);
    return promise.finally(() => socket.destroy());
  }
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  socket.on('message', () => resolve('open')).on('error', failed);
  socket.connect(port, host, () => socket.send('who'));
  const again = setInterval(() => socket.send('who'), 1_000);
  return promise.finally(() => {
    clearInterval(again);
    socket.close();
  });
}

let flooding: NodeJS.Timeout | undefined;
const results: Promise<string>[] = [];

async function perform(command: ProbeCommand): Promise<readonly string[]> {
  if (command.do === 'end') {
    clearInterval(flooding);
    return [...new Set(await Promise.all(results.splice(0)))];
  }
  const tryAll = (timeoutMs: number) => command.targets.map((target) => probe(target, timeoutMs));
  if (command.do === 'probe') return await Promise.all(tryAll(TIMEOUT_MS));
  flooding = setInterval(() => results.push(...tryAll(900)), FLOOD_INTERVAL_MS);
  return [];
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await perform(JSON.parse(line) as ProbeCommand)));
}
