// Runs `weft doctor` on faults between sites. See `npm test -- --suite doctor`. host1 manages, and
// shares its site with host2. host3 is in another site with the same subnet.
import { rmSync } from 'node:fs';
import { type Test, test } from 'tap';
import type { DoctorFinding } from '../../src/protocol/messages/doctor-messages.ts';
import { allReady, eventually, LabAgent } from '../support/lab/cluster.ts';
import { doctor, recovery, shell } from '../support/lab/doctor-faults.ts';
import { Lab } from '../support/lab/lab.ts';
import { addressFlags, joinSite, Site } from '../support/lab/sites.ts';

const TIMEOUT_MS = 900_000;
const WEFT_PORTS = 'meta l4proto { tcp, udp } th dport { 2377, 7946, 4789, 4790 }';

/** Repeats the doctor until it has exactly one finding with the code. */
async function onlyFinding(t: Test, agent: LabAgent, code: string): Promise<DoctorFinding> {
  const look = async () => {
    const { findings } = await doctor(agent);
    for (const { text, command } of findings) t.comment(`${text} ${command}`);
    return findings.length === 1 && findings[0]?.code === code ? findings[0] : undefined;
  };
  return await eventually(`the only finding is ${code}`, look, 120_000);
}

test('the doctor explains faults between sites', { timeout: TIMEOUT_MS }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const [near, far] = [await Site.open(lab, 1), await Site.open(lab, 2)];
  const one = new LabAgent(lab, await near.addHost('host1'));
  const two = new LabAgent(lab, await near.addHost('host2'));
  const three = new LabAgent(lab, await far.addHost('host3'));
  await Promise.all([one, two, three].map((agent) => agent.start()));
  await one.weft('init', '--encryption', 'between-sites', ...addressFlags(one.host));
  for (const agent of [two, three]) await joinSite(one, agent, 'worker');
  await allReady(one, 3);
  await recovery(three);

  await t.test('a security group blocks the data path port', async (t) => {
    const rule = 'type filter hook forward priority 0; iifname eth0 udp dport 4789 drop;';
    await shell(lab, far.router, `nft 'table ip group { chain forward { ${rule} }; }'`);
    const finding = await onlyFinding(t, one, 'port-blocked');
    t.match(finding, { nodes: ['host3'], text: /4789\/udp .* a router or a security group/ });
    await shell(lab, far.router, 'nft delete table ip group');
    await recovery(one);
  });

  await t.test("a host's firewall admits only the advertised addresses", async (t) => {
    const rule = `type filter hook input priority 0; ip saddr != 203.0.113.0/24 ${WEFT_PORTS} drop;`;
    await shell(lab, two.host, `nft 'table ip own { chain input { ${rule} }; }'`);
    const finding = await onlyFinding(t, three, 'firewall');
    t.match(finding, { nodes: ['host2'], text: one.host.localAddress });
    await shell(lab, two.host, finding.command);
    await t.resolves(recovery(three), 'the printed command ends the finding');
    await shell(lab, two.host, 'nft delete table ip own');
  });

  await t.test('a switch separates two nodes of a site', async (t) => {
    const pair = `{ ${one.host.localAddress}, ${two.host.localAddress} }`;
    const rule = `type filter hook forward priority 0; ip saddr ${pair} ip daddr ${pair} drop;`;
    await shell(lab, 'sw', `nft 'table bridge apart { chain forward { ${rule} }; }'`);
    t.match(await onlyFinding(t, three, 'no-direct-path'), { text: /host[12] and host[12]/ });
    // As after a reboot, host2 then knows its neighbor only by the link.
    await two.stop();
    rmSync(`${two.runDirectory}/direct-paths.json`);
    await two.start();
    await onlyFinding(t, three, 'no-direct-path');
    await shell(lab, 'sw', 'nft delete table bridge apart');
    await recovery(three);
  });

  await t.test('a node advertises its private address', async (t) => {
    const hidden = new LabAgent(lab, near.addHiddenHost('host4'));
    await hidden.start();
    await joinSite(one, hidden, 'worker');
    await allReady(one, 4);
    const finding = await onlyFinding(t, one, 'private-address');
    t.match(finding, {
      nodes: ['host4'],
      text: `${hidden.host.address}, which host3 cannot reach`,
    });
  });
});
