import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import { allNames } from '../dns/dns-names.ts';
import { startDaemon } from './daemon.ts';

/** Name of dnsmasq in the `peer` field of a result row. */
export const DNSMASQ = 'dnsmasq';
export const UNBOUND = 'unbound';

/** TTL of the other servers' records, equal to the TTL that weft uses. */
const TTL_SECONDS = 5;

/** DNS server under test, listening on a port of 127.0.0.1. */
export interface DnsPeer {
  readonly port: number;
  residentMegabytes(): number;
  /** Returns the CPU time that all threads of the server have used so far. */
  cpuSeconds(): number;
}

/**
 * Returns a {@link DnsPeer} that measures the process `pid`.
 *
 * @param othersMegabytes - Memory of the process that does not belong to the DNS server.
 */
export function dnsPeer(port: number, pid: number | undefined, othersMegabytes = 0): DnsPeer {
  return {
    port,
    residentMegabytes: () => residentMegabytes(pid) - othersMegabytes,
    cpuSeconds: () => cpuSeconds(pid),
  };
}

/** Starts dnsmasq with the DNS names of the benchmark. */
export async function startDnsmasq(lab: Lab, host: LabHost, port: number): Promise<DnsPeer> {
  const hosts = join(lab.folder, 'dnsmasq-hosts');
  writeFileSync(
    hosts,
    allNames()
      .map(({ name, address }) => `${address} ${name}\n`)
      .join(''),
  );
  const child = await startDaemon(
    lab,
    host,
    [
      ...['dnsmasq', '--keep-in-foreground', '--log-facility=-', '--conf-file=/dev/null'],
      ...['--no-resolv', '--no-hosts', `--addn-hosts=${hosts}`, `--local-ttl=${TTL_SECONDS}`],
      ...['--listen-address=127.0.0.1', '--bind-interfaces', `--port=${port}`, '--user=root'],
      ...['--pid-file=', '--local=/weft/', '--cache-size=10000'],
    ],
    /read .*dnsmasq-hosts/,
  );
  return dnsPeer(port, child.pid);
}

/**
 * Starts unbound with the DNS names of the benchmark. Like the other servers, unbound uses one
 * thread.
 */
export async function startUnbound(lab: Lab, host: LabHost, port: number): Promise<DnsPeer> {
  const file = join(lab.folder, 'unbound.conf');
  const data = allNames().map(
    ({ name, address }) => `  local-data: "${name}. ${TTL_SECONDS} A ${address}"\n`,
  );
  writeFileSync(
    file,
    `server:
  interface: 127.0.0.1
  port: ${port}
  num-threads: 1
  username: ""
  chroot: ""
  directory: "${lab.folder}"
  pidfile: ""
  use-syslog: no
  logfile: ""
  verbosity: 1
  do-daemonize: no
  module-config: "iterator"
  local-zone: "weft." static
${data.join('')}remote-control:
  control-enable: no
`,
  );
  const child = await startDaemon(lab, host, ['unbound', '-d', '-c', file], /start of service/);
  return dnsPeer(port, child.pid);
}

function residentMegabytes(pid: number | undefined): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return (Number(/^VmRSS:\s+(\d+) kB/m.exec(status)?.[1]) * 1_024) / 1e6;
}

/**
 * Sums the CPU time of all threads of a process. The first field of each thread's `schedstat` holds
 * that time in nanoseconds.
 */
function cpuSeconds(pid: number | undefined): number {
  const folder = `/proc/${pid}/task`;
  const nanoseconds = readdirSync(folder).map((thread) =>
    Number.parseInt(readFileSync(`${folder}/${thread}/schedstat`, 'utf8'), 10),
  );
  return nanoseconds.reduce((sum, one) => sum + one, 0) / 1e9;
}
