// Generates the traffic of a fault run, as a task or on the outside host.
//
//     client.ts JOURNAL ORDERS NICE
//
// Follows the file ORDERS, which the driver replaces. TASK, SERVICE and NODE come from the
// environment.
import { createSocket } from 'node:dgram';
import { Resolver } from 'node:dns/promises';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { setPriority } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import type { ClientSockets } from './client-flows.ts';
import { runControlFlow } from './control-flow.ts';
import { Journal } from './journal.ts';
import { TICK_MS } from './plan.ts';
import { type Orders, type Pace, Traffic } from './traffic.ts';

/**
 * Until V8 has compiled the code of all agents and clients, two cores cannot carry the traffic at
 * its fixed rate. The probes take that long.
 */
const PACE: Pace = { tickMs: TICK_MS, ticksPerRequest: 3, probeRounds: 20 };
/** Nice value of the process's session. With autogroups, its own counts only within the session. */
const AUTOGROUP = '/proc/self/autogroup';

const [journalPath = '', ordersPath = '', nice = '0'] = process.argv.slice(2);
if (nice !== '0') {
  setPriority(Number(nice));
  if (existsSync(AUTOGROUP)) writeFileSync(AUTOGROUP, nice);
}
const { TASK: client = '', SERVICE: service = '', NODE: node = '' } = process.env;
const journal = new Journal(journalPath);
const resolver = new Resolver({ timeout: 1_000, tries: 30, maxTimeout: 1_000 });
const sockets: ClientSockets = {
  connect,
  createSocket,
  resolve: (name, family) => (family === 4 ? resolver.resolve4(name) : resolver.resolve6(name)),
};
const readOrders = () => JSON.parse(readFileSync(ordersPath, 'utf8')) as Orders;
const traffic = new Traffic({ client, sockets, journal }, readOrders, PACE);

process.once('SIGTERM', () => {
  traffic.signalled();
  process.exit();
});
process.on('uncaughtExceptionMonitor', ({ stack }) => {
  journal.record({ kind: 'problem', text: `The client on ${node} has crashed: ${stack}` });
});
await traffic.prepare(service, node);
let isSteady = false;
void runControlFlow(journal, client, () => !isSteady);
await traffic.run();
isSteady = true;
// An exit would make weft restart the task.
for (;;) await delay(60_000);
