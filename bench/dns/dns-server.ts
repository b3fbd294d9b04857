// Runs weft's DNS server with the benchmark's names: `node bench/dns/dns-server.ts PROGRAM PORT`.
//
// PROGRAM is the `weft.mjs` of a built package. When the server is ready, the script prints one
// line of JSON. That line holds the resident memory of the process before the server's thread
// started.
import { setTimeout as delay } from 'node:timers/promises';
import { parseIpv4 } from '../../src/core/net/address.ts';
import { collectGarbage } from '../../src/io/idle-gc.ts';
import { systemLog } from '../../src/io/system.ts';
import { benchNetwork } from './dns-names.ts';

/** Delay for the new DNS thread to release the memory that it needed only for startup. */
const SETTLE_MS = 5_000;

const [program = '', port] = process.argv.slice(2);
const module = new URL('../dist/src/agent/dns-server.js', `file://${program}`).href;
const { DnsServer } = (await import(
  module
)) as typeof import('../../src/node/dns/server/dns-server.ts');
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
setInterval(() => {}, 60_000); // The server alone does not keep the process alive.
