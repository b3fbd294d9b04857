import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { eventually } from '../../test/support/lab/cluster.ts';
import { floatingAddresses } from '../../test/support/lab/floating-lab.ts';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import type { FailoverSide } from '../failover-side.ts';
import { startDaemon } from './daemon.ts';

/** Time in which a returning router with the higher priority preempts the other one. */
const PREEMPTION_MS = 4_500;

/**
 * Starts keepalived on two hosts, with VRRP's default advertisement interval of a second. nftables
 * on the host with the address forwards the connections to two instances of `server` on a third host.
 */
export async function startKeepalived(lab: Lab, server: string): Promise<FailoverSide> {
  const backend = lab.addHost('backend');
  const routers = [lab.addHost('router1'), lab.addHost('router2')];
  const client = lab.addHost('client');
  const [address] = floatingAddresses(client, 100);
  for (const port of ['8000', '8001']) lab.spawn(backend, [process.execPath, server, port]);
  const daemons = new Map<LabHost, ChildProcess>();
  const start = async (host: LabHost): Promise<void> => {
    const base = `${lab.folder}/${host.name}`;
    const priority = host === routers[0] ? 150 : 100;
    writeFileSync(`${base}.conf`, configuration(address, priority));
    const pidFiles = ['--pid', `${base}.pid`, '--vrrp_pid', `${base}-vrrp.pid`];
    for (const name of ['.pid', '-vrrp.pid']) rmSync(base + name, { force: true });
    const flags = ['--dont-fork', '--log-console', '--no-syslog', '--vrrp', ...pidFiles];
    const command = ['keepalived', ...flags, '--use-file', `${base}.conf`];
    daemons.set(host, await startDaemon(lab, host, command, /Entering BACKUP STATE/));
  };
  const signal = async (host: LabHost, name: NodeJS.Signals): Promise<void> => {
    const daemon = daemons.get(host)!;
    const ended = once(daemon, 'exit');
    // keepalived and its VRRP child are the only processes of the host.
    for (const pid of name === 'SIGKILL' ? lab.pids(host) : [daemon.pid!]) process.kill(pid, name);
    await ended;
  };
  for (const host of routers) {
    await lab.exec(host, ['sh', '-c', 'echo 1 >/proc/sys/net/ipv4/ip_forward']);
    await lab.exec(host, ['nft', forwarding(address, backend.address)]);
    await start(host);
  }
  const holder = (): Promise<LabHost> =>
    eventually('one router has the address', async () => {
      const shown = routers.map((host) => lab.exec(host, ['ip', 'address', 'show', 'to', address]));
      const outputs = await Promise.all(shown);
      const holders = routers.filter((_, index) => outputs[index]?.stdout !== '');
      return holders.length === 1 ? holders[0] : undefined;
    });
  return {
    lab,
    client,
    address,
    holder,
    drain: (host) => signal(host, 'SIGTERM'),
    kill: (host) => signal(host, 'SIGKILL'),
    restore: async (host) => {
      await start(host);
      await delay(PREEMPTION_MS);
    },
  };
}

function configuration(address: string, priority: number): string {
  // Without this setting, clients can keep the wrong router's MAC after a partition has healed.
  return `global_defs {
  vrrp_higher_prio_send_advert true
}
vrrp_instance front {
  state BACKUP
  interface eth0
  virtual_router_id 51
  priority ${priority}
  advert_int 1
  virtual_ipaddress {
    ${address}
  }
}
`;
}

function forwarding(address: string, backend: string): string {
  return `table ip front {
  chain prerouting {
    type nat hook prerouting priority dstnat;
    fib daddr type != local accept
    ip daddr ${address} tcp dport 80 numgen inc mod 2 == 0 dnat to ${backend}:8000
    ip daddr ${address} tcp dport 80 dnat to ${backend}:8001
  }
  chain postrouting {
    type nat hook postrouting priority srcnat;
    ct status dnat masquerade
  }
}`;
}
