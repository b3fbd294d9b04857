// Entry point of `npm run bench -- AREA [FLAG…]`, which measures one area of weft against its
// peers. A peer is another program or a baseline.
//
// Result rows go to standard output, and all other messages go to standard error. The exit code is
// 1 if a measurement failed.
import { parseArgs } from 'node:util';
import { balancePeers, balanceRows, benchBalance } from './balance.ts';
import { benchBusy, busyPeers, busyRows } from './busy/busy.ts';
import { benchCluster, clusterPeers, clusterRows } from './cluster/cluster.ts';
import { benchWorker, workerPeers, workerRows } from './cluster/worker.ts';
import { benchControl, controlPeers, controlRows } from './control/control.ts';
import { benchDataPlane, dataPlanePeers, dataPlaneRows } from './data-plane/data-plane.ts';
import { benchVisibility, visibilityRows } from './data-plane/visibility.ts';
import { benchDns, dnsPeers, dnsRows } from './dns/dns.ts';
import { benchDocker, dockerPeers, dockerRows } from './docker/docker.ts';
import { benchFailover, failoverPeers, failoverRows } from './failover.ts';
import { benchGossip, gossipPeers, gossipRows } from './gossip/gossip.ts';
import { benchHttp, httpPeers, httpRows } from './http-routes/http-routes.ts';
import { describeMachine } from './machine.ts';
import { BASELINE } from './package.ts';
import type { BenchOptions, Row } from './rows.ts';
import { printMarkdown, printRow, printTable } from './rows.ts';
import { benchStart, startPeers, startRows } from './start-time.ts';
import { benchTables, tablePeers, tableRows } from './tables.ts';

const USAGE = `npm run bench -- dataplane|busy|tables|gossip|control|cluster|worker|docker|dns|failover|start|visibility|balance|http [FLAG…]

  --seconds N         length of one throughput run (3)
  --runs N            runs of each measurement; rows show the median (5)
  --only ROW,…        measure only these rows
  --peers PEER,…      compare only with these peers
  --packet-threads N  packet threads per agent (the agent's default)
  --long SECONDS      length of the memory load, the packet loss, or the idle period (60)
  --open N            dataplane: connections of the rows vip-open-… (250000)
  --nodes N           cluster: number of agents (60)
  --joins N           cluster: number of hosts that join at a time (all)
  --duration SECONDS  cluster: period of service changes, rounded up to whole minutes (600)
  --with-tasks        cluster: each node also runs a task of a service that does not change
  --checkout DIR      cluster: measure the program of another checkout
  --baseline COMMIT   control, visibility, start, worker: the commit or release to compare with
  --json              print one line of JSON per row, as soon as the row is measured
  --markdown          print a Markdown table, with the command and the machine
`;

const AREAS = {
  dataplane: { bench: benchDataPlane, rows: dataPlaneRows, peers: dataPlanePeers },
  busy: { bench: benchBusy, rows: busyRows, peers: busyPeers },
  gossip: { bench: benchGossip, rows: gossipRows, peers: gossipPeers },
  tables: { bench: benchTables, rows: tableRows, peers: tablePeers },
  control: { bench: benchControl, rows: controlRows, peers: controlPeers },
  cluster: { bench: benchCluster, rows: clusterRows, peers: clusterPeers },
  worker: { bench: benchWorker, rows: workerRows, peers: workerPeers },
  docker: { bench: benchDocker, rows: dockerRows, peers: dockerPeers },
  dns: { bench: benchDns, rows: dnsRows, peers: dnsPeers },
  failover: { bench: benchFailover, rows: failoverRows, peers: failoverPeers },
  start: { bench: benchStart, rows: startRows, peers: startPeers },
  balance: { bench: benchBalance, rows: balanceRows, peers: balancePeers },
  http: { bench: benchHttp, rows: httpRows, peers: httpPeers },
  visibility: { bench: benchVisibility, rows: visibilityRows, peers: () => [BASELINE] },
};

const args = process.argv.slice(2);
const { values, positionals } = parse();
if (values.help) {
  console.log(USAGE);
  process.exit(0);
}
const area = Object.entries(AREAS).find(([name]) => name === positionals[0])?.[1];
if (area === undefined) {
  const expected = Object.keys(AREAS).join(', ');
  fail(
    `Cannot bench ${JSON.stringify(positionals[0] ?? '')}: expected one of ${expected}, as in "npm run bench -- dataplane"`,
  );
}
const longSeconds = positive('--long', values.long);
const threads = values['packet-threads'];
const options: BenchOptions = {
  seconds: positive('--seconds', values.seconds),
  runs: positive('--runs', values.runs),
  longSeconds,
  openConnections: positive('--open', values.open),
  nodes: positive('--nodes', values.nodes),
  joins: positive('--joins', values.joins ?? values.nodes),
  durationSeconds: positive('--duration', values.duration),
  withTasks: values['with-tasks'],
  checkout: values.checkout,
  ...(values.baseline && { baseline: values.baseline }),
  ...(threads && { packetThreads: positive('--packet-threads', threads) }),
  only: list('--only', values.only, area.rows({ longSeconds })),
  peers: list('--peers', values.peers, area.peers()),
};
if (process.geteuid?.() !== 0) fail('Cannot bench: network namespaces need root');

const rows: Row[] = [];
for await (const row of area.bench(options, complain)) {
  rows.push(row);
  if (values.json) printRow(row);
}
if (values.markdown) {
  console.log(`\`npm run bench -- ${args.join(' ')}\` on ${describeMachine()}:\n`);
  printMarkdown(rows);
} else if (!values.json) printTable(rows);

function parse() {
  try {
    return parseArgs({
      args,
      allowPositionals: true,
      options: {
        seconds: { type: 'string', default: '3' },
        runs: { type: 'string', default: '5' },
        only: { type: 'string' },
        peers: { type: 'string' },
        'packet-threads': { type: 'string' },
        long: { type: 'string', default: '60' },
        open: { type: 'string', default: '250000' },
        nodes: { type: 'string', default: '60' },
        joins: { type: 'string' },
        duration: { type: 'string', default: '600' },
        'with-tasks': { type: 'boolean', default: false },
        checkout: { type: 'string' },
        baseline: { type: 'string' },
        json: { type: 'boolean', default: false },
        markdown: { type: 'boolean', default: false },
        help: { type: 'boolean', default: false },
      },
    });
  } catch (error) {
    return fail(`${(error as Error).message}\n\n${USAGE}`);
  }
}

function positive(flag: string, text: string): number {
  const value = Number(text);
  if (Number.isInteger(value) && value > 0) return value;
  return fail(`Cannot use ${flag} ${JSON.stringify(text)}: expected a whole number above 0`);
}

function list(
  flag: string,
  text: string | undefined,
  known: readonly string[],
): readonly string[] | undefined {
  const names = text?.split(',');
  const unknown = names?.find((name) => !known.includes(name));
  if (unknown === undefined) return names;
  return fail(
    `Cannot use ${flag} ${JSON.stringify(unknown)}: expected some of ${known.join(', ')}`,
  );
}

function complain(text: string, isFailure: boolean): void {
  console.error(`bench: ${text}`);
  if (isFailure) process.exitCode = 1;
}

function fail(text: string): never {
  console.error(text);
  process.exit(1);
}
