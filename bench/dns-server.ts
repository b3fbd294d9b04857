// `node bench/dns-server.ts PROGRAM PORT`: the DNS server of the weft whose `weft.mjs` is PROGRAM, with the names of
// the bench. Prints a line of JSON when it answers: what this process took before the server's thread.
import { setTimeout as delay } from 'node:timers/promises';
import { parseIpv4 } from '../src/core/address.ts';
import { collectGarbage } from '../src/io/idle-gc.ts';
import { systemLog } from '../src/io/system.ts';
import { benchNetwork } from './dns-names.ts';

/** Until a thread that has started has given back what only its start needed. */
const SETTLE_MS = 5_000;

const [program = '', port] = process.argv.slice(2);
const module = new URL('../dist/src/cli/dns-server.js', `file://${program}`).href;
const { DnsServer } = (await import(module)) as typeof import('../src/io/dns/dns-server.ts');
const server = DnsServer.start({ log: systemLog('warn'), forward: { upstreams: [] } });
const network = benchNetwork();
server.setNetwork(network);
collectGarbage();
const megabytesBefore = process.memoryUsage().rss / 1e6;
const scope = { kind: 'network', networkId: network.id } as const;
const [state] = server.listen([{ address: parseIpv4('127.0.0.1'), port: Number(port), scope }]);
if (state?.failure !== undefined) throw new Error(state.failure);
server.prepare();
await delay(SETTLE_MS);
collectGarbage();
console.log(JSON.stringify({ megabytesBefore }));
setInterval(() => {}, 60_000); // the server keeps no process alive by itself
