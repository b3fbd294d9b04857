import { join } from 'node:path';
import { ZoneDiffer } from '../../src/dns/zone-differ.ts';
import { Zones } from '../../src/dns/zones.ts';
import { Lab, type LabHost } from '../../test/support/lab/lab.ts';
import { buildPackage } from '../package.ts';
import { startDaemon } from '../peers/daemon.ts';
import {
  DNSMASQ,
  type DnsPeer,
  dnsPeer,
  startDnsmasq,
  startUnbound,
  UNBOUND,
} from '../peers/dns-servers.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import { benchNetwork } from './dns-names.ts';

/** Queries per second that a node must serve without loss for {@link SECONDS}. */
const RATE = 10_000;
const SECONDS = 10;
/**
 * Duration of the warm-up load. During the warm-up, V8 compiles weft's server and the other servers
 * allocate their memory.
 */
const WARM_UP_SECONDS = 3;
const FIRST_PORT = 5_300;
/** Number of endpoint changes that the `dns-change` row measures. */
const CHANGES = 500;

const REBUILD = 'rebuild';
const QUERY_ROWS = ['dns-p50', 'dns-p99', 'dns-answered', 'dns-cpu', 'dns-memory'];
const CHANGE_ROW = 'dns-change';

/** Lists the rows of the DNS benchmark, in output order. */
export function dnsRows(): string[] {
  return [...QUERY_ROWS, CHANGE_ROW];
}

/** Lists the servers and baselines that the DNS benchmark compares with. */
export function dnsPeers(): string[] {
  return [DNSMASQ, UNBOUND, REBUILD];
}

/** Result that dns-load.ts prints after one run. */
interface Outcome {
  readonly sent: number;
  readonly right: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

interface Load extends Outcome {
  /** CPU time of the server per correct response, in microseconds. */
  readonly cpuUs: number;
}

/**
 * Measures how weft and other DNS servers handle 10,000 queries per second for local names on
 * loopback. The servers take turns under the same load. Also measures the cost of one change in a
 * network with 1,000 services and 10,000 endpoints.
 */
export async function* benchDns(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const isWanted = (name: string): boolean => options.only?.includes(name) ?? true;
  const isPeer = (name: string): boolean => options.peers?.includes(name) ?? true;
  if (QUERY_ROWS.some(isWanted) && (isPeer(DNSMASQ) || isPeer(UNBOUND))) {
    for (const one of await queryRows(options.runs, isPeer, complain)) {
      if (isWanted(one.name)) yield one;
    }
  }
  if (isWanted(CHANGE_ROW) && isPeer(REBUILD)) yield changeRow();
}

async function queryRows(
  runs: number,
  isPeer: (name: string) => boolean,
  complain: (text: string, isFailure: boolean) => void,
): Promise<Row[]> {
  const lab = new Lab();
  try {
    const host = lab.addHost('dns');
    const servers = new Map<string, DnsPeer>([['weft', await startWeft(lab, host, FIRST_PORT)]]);
    if (isPeer(DNSMASQ)) servers.set(DNSMASQ, await startDnsmasq(lab, host, FIRST_PORT + 1));
    if (isPeer(UNBOUND)) servers.set(UNBOUND, await startUnbound(lab, host, FIRST_PORT + 2));
    for (const server of servers.values()) await runLoad(lab, host, server, WARM_UP_SECONDS);
    const loads = new Map<string, Load[]>([...servers.keys()].map((name) => [name, []]));
    for (let run = 0; run < runs; run += 1) {
      for (const [name, server] of servers) {
        const load = await runLoad(lab, host, server, SECONDS);
        loads.get(name)?.push(load);
        const { sent, right } = load;
        if (right < sent) complain(`${name} answered ${right} of ${sent}`, name === 'weft');
      }
    }
    return rowsOf(servers, loads);
  } finally {
    await lab.close();
  }
}

function rowsOf(
  servers: ReadonlyMap<string, DnsPeer>,
  loads: ReadonlyMap<string, readonly Load[]>,
): Row[] {
  const figures = (name: string, figure: (load: Load) => number): number[] =>
    (loads.get(name) ?? []).map(figure);
  const memory = (name: string): number[] => [servers.get(name)?.residentMegabytes() ?? Number.NaN];
  const peers = [...servers.keys()].filter((name) => name !== 'weft');
  const pairs = (name: string, unit: string, figure: (load: Load) => number): Row[] =>
    peers.map((peer) => row(name, unit, figures('weft', figure), peer, figures(peer, figure)));
  return [
    ...pairs('dns-p50', 'ms', ({ p50Ms }) => p50Ms),
    ...pairs('dns-p99', 'ms', ({ p99Ms }) => p99Ms),
    ...pairs('dns-answered', '%', ({ sent, right }) => (100 * right) / sent),
    ...pairs('dns-cpu', 'us', ({ cpuUs }) => cpuUs),
    ...peers.map((peer) => row('dns-memory', 'MB', memory('weft'), peer, memory(peer))),
  ];
}

/**
 * Starts weft's DNS server from the built package in a separate process. Only the memory that the
 * DNS thread adds counts, because an agent runs its other threads anyway.
 */
async function startWeft(lab: Lab, host: LabHost, port: number): Promise<DnsPeer> {
  let line = '';
  const script = join(import.meta.dirname, 'dns-server.ts');
  const command = [process.execPath, script, await buildPackage(), String(port)];
  const child = await startDaemon(lab, host, command, {
    test: (text: string) => {
      line = /\{.*\}/.exec(text)?.[0] ?? '';
      return line !== '';
    },
  });
  const { megabytesBefore } = JSON.parse(line) as { readonly megabytesBefore: number };
  return dnsPeer(port, child.pid, megabytesBefore);
}

async function runLoad(lab: Lab, host: LabHost, server: DnsPeer, seconds: number): Promise<Load> {
  const script = join(import.meta.dirname, 'dns-load.ts');
  const command = [process.execPath, script, ...[server.port, seconds, RATE].map(String)];
  const beforeSeconds = server.cpuSeconds();
  const { stdout } = await lab.exec(host, command, 60_000);
  const cpuSeconds = server.cpuSeconds() - beforeSeconds;
  const outcome = JSON.parse(stdout) as Outcome;
  return { ...outcome, cpuUs: (1e6 * cpuSeconds) / outcome.right };
}

/**
 * Measures the time to apply one change of an endpoint's `serves` flag, compared with a rebuild of
 * all zones. The time covers the work of the main thread, the work of the DNS thread, and the copy
 * between them.
 */
function changeRow(): Row {
  let network = benchNetwork();
  const differ = new ZoneDiffer();
  const zones = new Zones();
  for (const change of differ.set(network)) zones.apply(change);
  const ours: number[] = [];
  const rebuilt: number[] = [];
  for (let turn = 0; turn < CHANGES; turn += 1) {
    const services = network.services.map((service, index) => {
      if (index !== (7 * turn) % network.services.length) return service;
      const [first, ...rest] = service.endpoints;
      if (first === undefined) return service;
      return { ...service, endpoints: [{ ...first, serves: !first.serves }, ...rest] };
    });
    network = { ...network, services };
    const startMs = performance.now();
    for (const change of structuredClone(differ.set(network))) zones.apply(change);
    ours.push(performance.now() - startMs);
    if (turn % 50 > 0) continue; // Rebuilds are slow, so measure only every 50th change.
    const rebuildMs = performance.now();
    const fresh = new Zones();
    for (const change of structuredClone(new ZoneDiffer().set(network))) fresh.apply(change);
    rebuilt.push(performance.now() - rebuildMs);
  }
  return row(CHANGE_ROW, 'ms', ours, REBUILD, rebuilt);
}
