// Injects the faults whose subject is the kernel of a real host or router.
import { rmSync, statfsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Lab, LabHost } from '../support/lab/lab.ts';
import { nowMs } from './history.ts';
import type { LabNode } from './lab-node.ts';
import type { Fault } from './plan.ts';

/** Interval in which a faulty router loses its conntrack table. */
const FLUSH_INTERVAL_MS = 3_000;
/** Ruleset of a client that gets no answers, but still finds its neighbors. */
const DEAF = `add table inet deaf
  add chain inet deaf input { type filter hook input priority 0; }
  add rule inet deaf input iif != lo meta l4proto { tcp, udp } drop`;
/** Routing rules of wg-quick for a full tunnel. */
const VPN_RULES = ['not fwmark 51820 table 51820', 'table main suppress_prefixlength 0'];

type Injection = (
  bed: { readonly lab: Lab; readonly outside: LabHost },
  node: LabNode,
  durationMs: number,
) => Promise<void>;

export const LAB_FAULTS: Readonly<Partial<Record<Fault['kind'], Injection>>> = {
  'cut-uplink': async ({ lab }, { host }, durationMs) => {
    lab.cut([host.router!]);
    await delay(durationMs);
    lab.mend();
  },
  'lost-conntrack': async ({ lab }, { host }, durationMs) => {
    for (const endMs = nowMs() + durationMs; nowMs() < endMs; await delay(FLUSH_INTERVAL_MS)) {
      await lab.exec(host.router!, ['conntrack', '--flush']);
    }
  },
  'lost-replies': async ({ lab, outside }, _, durationMs) => {
    await lab.exec(outside, ['nft', DEAF]);
    await delay(durationMs);
    await lab.exec(outside, ['nft', 'delete table inet deaf']);
  },
  'full-run-directory': async (_, { agent }, durationMs) => {
    const filler = join(agent.runDirectory, 'filler');
    const { blocks, bsize } = statfsSync(agent.runDirectory);
    await writeFile(filler, Buffer.alloc(blocks * bsize)).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOSPC') throw error;
    });
    await delay(durationMs);
    rmSync(filler);
  },
  vpn: async ({ lab }, { host }, durationMs) => {
    const link = ['link add wg0 up type veth peer name wg1', 'link set wg1 up'];
    const rules = (verb: string) => VPN_RULES.map((rule) => `rule ${verb} ${rule}`);
    // With the route in place, the first rule alone would take the underlay too.
    lab.ip([...link, ...rules('add'), 'route add default dev wg0 table 51820'], host);
    await delay(durationMs);
    lab.ip([...rules('del'), 'link del wg0'], host);
  },
  'no-forwarding': async ({ lab }, { host }, durationMs) => {
    await lab.exec(host, ['sysctl', '-qw', 'net.ipv4.conf.eth0.forwarding=0']);
    await delay(durationMs);
    await lab.exec(host, ['sysctl', '-qw', 'net.ipv4.conf.eth0.forwarding=1']);
  },
};
