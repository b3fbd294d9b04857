// Tests `weft doctor` with twelve real faults, one after another on one cluster.
import { test } from 'tap';
import { checkFault, FAULTS, shell, startWard } from '../support/doctor-faults.ts';
import { canMakeLab } from '../support/lab.ts';

/** Firewall that drops much, but nothing of weft. */
const HARMLESS = `nft 'table inet other { chain input { type filter hook input priority 0; policy drop;
  ct state established,related accept; ct state invalid drop; tcp dport 23 reject; meta l4proto icmpv6 accept;
  iif lo accept; ip saddr 172.30.0.0/24 meta l4proto { tcp, udp } th dport { 2377, 4789-4790, 7946 } accept; }; }'`;

test('weft doctor names exactly the fault of a cluster', {
  skip: !canMakeLab() && 'needs root',
  timeout: 900_000,
}, async (t) => {
  const ward = await startWard(t, { flags: [{ 'packet-threads': '2' }] });
  const [, worker] = ward.agents;
  await shell(ward.lab, worker.host, HARMLESS);
  t.equal(
    (await worker.weft('doctor')).stdout,
    `Examined 3 hosts: firewalls, addresses, kernel, disks, certificates, versions.
Tested 6 paths between nodes: 2377/tcp, 4789/udp, 4790/udp, 7946/tcp, 7946/udp, packet sizes, loss, clocks.
Found no problem.
`,
    'a healthy cluster gets a summary',
  );
  for (const fault of FAULTS) await t.test(fault.name, (t) => checkFault(t, ward, fault));
  await t.rejects(worker.weft('doctor', '--node', 'host1'), {
    code: 3,
    stdout:
      /^WARNING: On host1, another program .*\n {2}Run on host1:\n {4}nft monitor.*Tested 4 paths/s,
  });
});
