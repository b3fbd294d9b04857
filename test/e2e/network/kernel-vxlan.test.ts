// Tests interoperation with the Linux VXLAN device (RFC 7348). One host runs weft's data plane. The
// other host has a kernel VTEP with a static FDB.
import { type Test, test } from 'tap';
import { formatMac, macOfIpv4, parseIpv4 } from '../../../src/core/net/address.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import type { HostTables } from '../../support/programs/data-plane-host.ts';
import { TrafficEnd } from '../../support/traffic/traffic-end.ts';

const VNI = 4097;
const OURS = '10.9.0.11';
const THEIRS = '10.9.0.12';
const MEGABYTES_20 = 20 * 1024 * 1024;
const NODE = process.execPath;
const PING_SWEEP = new URL('./ping-sweep.ts', import.meta.url).pathname;

interface Setup {
  readonly lab: Lab;
  readonly task: string;
  readonly kernel: LabHost;
  readonly counters: () => Promise<{
    readonly traffic: Record<string, number>;
    readonly drops: Record<string, number>;
  }>;
}

async function setUp(lab: Lab, threads: number): Promise<Setup> {
  const host = lab.addHost('a');
  const kernel = lab.addHost('b');
  const task = `${lab.prefix}task`;
  lab.ip([`netns add ${task}`]);
  lab.ip(['link set lo up'], task);
  const tables: HostTables = {
    vtep: host.address,
    vni: VNI,
    subnet: '10.9.0.0/24',
    gateway: '10.9.0.1',
    ports: [{ netns: task, address: OURS }],
    peers: [kernel.address],
    endpoints: [{ address: THEIRS, vtep: kernel.address }],
    flowFile: `${lab.folder}/flows`,
    threads,
  };
  const script = new URL('../../support/programs/data-plane-host.ts', import.meta.url).pathname;
  const child = lab.spawn(host, [NODE, script, JSON.stringify(tables)]);
  const lines = new Lines(child);
  await lines.until(/^ready$/);
  lab.ip(
    [
      `link add vx0 type vxlan id ${VNI} local ${kernel.address} dstport 4789 nolearning`,
      `link set vx0 address ${formatMac(macOfIpv4(parseIpv4(THEIRS)))} mtu 1450 up`,
      `addr add ${THEIRS}/24 dev vx0`,
    ],
    kernel,
  );
  const mac = formatMac(macOfIpv4(parseIpv4(OURS)));
  // The first FDB entry carries unicast traffic. The all-zeros entry carries ARP requests, which
  // the agent answers.
  for (const entry of [mac, '00:00:00:00:00:00']) {
    const to = ['dev', 'vx0', 'dst', host.address];
    await lab.exec(kernel, ['bridge', 'fdb', 'append', entry, ...to]);
  }
  const counters = async () => {
    child.stdin?.write('\n');
    return JSON.parse(await lines.next());
  };
  return { lab, task, kernel, counters };
}

/** Sends one ping for each payload size from 1 to 1400 bytes. Returns the number of replies. */
async function answeredSizes(lab: Lab, from: string | LabHost, address: string): Promise<number> {
  await lab.exec(from, ['sysctl', '-qw', 'net.ipv4.ping_group_range=0 0']);
  return Number((await lab.exec(from, [NODE, PING_SWEEP, address, '1400'])).stdout);
}

async function exchange(t: Test, threads: number): Promise<void> {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { task, kernel, counters } = await setUp(lab, threads);

  t.equal(await answeredSizes(lab, task, THEIRS), 1_400, 'pings of 1 to 1400 bytes from our port');
  t.equal(
    await answeredSizes(lab, kernel, OURS),
    1_400,
    'pings of 1 to 1400 bytes from the kernel',
  );
  const large = ['ping', '-c', '2', '-W', '10', '-s', '60000'];
  await t.resolves(lab.exec(task, [...large, THEIRS]), 'a 60,000-byte ping from our port');
  await t.resolves(lab.exec(kernel, [...large, OURS]), 'a 60,000-byte ping from the kernel');

  const [ours, theirs] = await Promise.all([
    TrafficEnd.start(lab, task),
    TrafficEnd.start(lab, kernel),
  ]);
  const out = await ours.stream(THEIRS, MEGABYTES_20);
  t.equal(out.received, out.sent, '20 MB to the kernel arrive intact');
  const back = await theirs.stream(OURS, MEGABYTES_20);
  t.equal(back.received, back.sent, '20 MB from the kernel arrive intact');

  const { traffic, drops } = await counters();
  t.ok((traffic['arp-replies'] ?? 0) >= 2, 'the agent answered ARP on both sides');
  t.ok(
    (traffic['port-bytes-in'] ?? 0) / (traffic['port-frames-in'] ?? 1) > 2_000,
    'the data plane segments superframes, not the task’s kernel',
  );
  const unexpected = Object.entries(drops).filter(
    ([reason, count]) => count > 0 && !['multicast', 'nd-unknown'].includes(reason),
  );
  t.same(unexpected, [], 'only multicast and duplicate address probes were dropped');
}

for (const threads of [1, 2]) {
  test(
    `a kernel VXLAN device interoperates with a data plane of ${threads} packet threads`,
    {
      skip: !canMakeLab() && 'needs root',
      timeout: 240_000,
    },
    (t) => exchange(t, threads),
  );
}
