// Tests `weft doctor` with real faults, one after another on one cluster, and on a slow host.
import { existsSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { checkFault, doctor, FAULTS, shell, startWard } from '../../support/lab/doctor-faults.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

/** Firewall that drops much, but nothing of weft. */
const HARMLESS = `nft 'table inet other { chain input { type filter hook input priority 0; policy drop;
  ct state established,related accept; ct state invalid drop; tcp dport 23 reject; meta l4proto icmpv6 accept;
  iif lo accept; iifname weft0 meta l4proto { tcp, udp } th dport 53 accept;
  ip saddr 172.30.0.0/24 meta l4proto { tcp, udp } th dport { 2377, 4789-4790, 7946 } accept; }; }'`;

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
  await t.test('a host with a small MTU is examined outside and inside a cluster', async (t) => {
    const {
      lab,
      agents: [manager],
    } = ward;
    const late = new LabAgent(lab, lab.addHost('late', 1_280));
    await late.start();
    t.match(
      (await late.weft('doctor', '--manager', manager.host.address)).stdout,
      /Tested the manager 172\.30\.0\.1: 2377\/tcp, 7946\/tcp\.\nFound no problem/,
    );
    await shell(lab, late.host, 'ip link add taken up type vxlan id 1 dstport 4789');
    t.match((await doctor(late, { manager: worker.host.address })).findings, [
      { code: 'port-refused', text: /172\.30\.0\.2:2377 refuses/ },
      { code: 'port-in-use', text: /holds port 4789\/udp/ },
    ]);
    await t.rejects(doctor(late, { manager: '172.30.0.1:x' }), /Invalid manager/);
    await t.rejects(doctor(worker, { manager: manager.host.address }), /is in a cluster/);
    await shell(lab, late.host, 'ip link del taken');
    await late.weft('init');
    await late.weft('network', 'create', '--ipv6', '--attachable', 'dual');
    await late.shows(/IPv6 is off for tasks on dual, .* MTU of 1230 bytes/, 'status');
    t.match((await doctor(late)).findings, [{ code: 'ipv6-mtu', severity: 'warning' }]);
    await late.stop();
  });
  for (const fault of FAULTS) await t.test(fault.name, (t) => checkFault(t, ward, fault));
  await t.rejects(worker.weft('doctor', '--node', 'host1'), {
    code: 3,
    stdout:
      /^WARNING: On host1, another program .*\n {2}Run on host1:\n {4}nft monitor.*Tested 4 paths/s,
  });
});

test('weft doctor finds no fault on a slow host that still sets up its networks', {
  skip: !canMakeLab() && 'needs root',
  timeout: 120_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  // The agent ignores PATH, and looks for system programs in /usr/local/sbin first.
  const shadowing = `mount --bind ${lab.folder} /usr/local/sbin && exec "$@"`;
  const command = ['unshare', '--mount', 'sh', '-c', shadowing, 'sh', process.execPath, WEFT];
  const agent = new LabAgent(lab, lab.addHost('slow'), command);
  await agent.start();
  // The first call of nft comes before the gateways get their routes.
  const slowOnce = '#!/bin/sh\nrm "$0"; sleep 3; exec nft "$@"';
  writeFileSync(`${lab.folder}/nft`, slowOnce, { mode: 0o755 });
  await agent.weft('init');
  t.same((await doctor(agent)).findings, []);
  t.notOk(existsSync(`${lab.folder}/nft`), 'the agent has waited for nft');
});
