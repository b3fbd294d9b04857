import { type Test, test } from 'tap';
import type { FastPathStatus } from '../../../src/cli/common/api-types.ts';
import { lines, startFakeAgent, weft } from '../fake-agent.ts';

/** Returns the lines of the section "Fast path" of `weft status`, with single spaces. */
async function sectionOf(t: Test, fastPath: FastPathStatus | undefined) {
  const agent = await startFakeAgent(t, { 'GET /weft/status': { dataPlane: { fastPath } } });
  const sections = (await weft(agent, ['status'])).stdout.split('\n\n');
  const section = sections.find((text) => text.startsWith('Fast path\n'));
  return section
    ?.trim()
    .split('\n')
    .slice(1)
    .map((line) => line.trim().replace(/ +/g, ' '));
}

test('`status` shows the port and the usage of an active fast path', async (t) => {
  const active = { isActive: true, entries: 6, capacity: 64, tapEndpoints: 0 };
  t.same(await sectionOf(t, { ...active, port: 4790 }), [
    'State: active',
    'Port: 4790/udp',
    'Entries: 6 of 64',
  ]);
  t.same(
    await sectionOf(t, { ...active, portReason: 'UDP port 4790 is in use', tapEndpoints: 3 }),
    [
      'State: active',
      'Port: none: packets between hosts take the userspace path',
      'Reason: UDP port 4790 is in use',
      'Entries: 6 of 64',
      'TAP endpoints: 3, on the userspace path until replaced',
    ],
  );
});

test('`status` shows why the fast path is inactive, and nothing for an agent without one', async (t) => {
  t.same(await sectionOf(t, { isActive: false, reason: 'the kernel lacks BPF', capacity: 0 }), [
    'State: inactive: all packets take the userspace path',
    'Reason: the kernel lacks BPF',
  ]);
  t.equal(await sectionOf(t, undefined), undefined);
});

test('`flows` shows the path and the traffic of each direction', async (t) => {
  const common = { protocol: 'tcp', client: 'c', backend: 'b', state: 'established', idleMs: 0 };
  const [toBackend, toClient] = [
    { packets: 900, bytes: 3 << 19 },
    { packets: 1, bytes: 66 },
  ];
  const flows = [
    { ...common, way: 'vip', ageMs: 4_000, fastPath: { toBackend, toClient } },
    { ...common, way: 'vip', ageMs: 1_000 },
    { ...common, way: 'direct', ageMs: 0, fastPath: { toClient } },
  ];
  const agent = await startFakeAgent(t, { 'GET /weft/flows': { flows } });
  const { stdout } = await weft(agent, ['flows']);
  t.equal(
    stdout.replace(/ {2,}/g, '|'),
    lines(
      'PROTOCOL|CLIENT|VIP|BACKEND|STATE|AGE|IDLE|NETWORK|SERVICE|TASK|WAY|PATH|TO BACKEND|TO CLIENT',
      'tcp|c|b|established|4s|0s|vip|fast|900 packets, 1.5MiB|1 packet, 66B',
      'tcp|c|b|established|1s|0s|vip|userspace',
      'tcp|c|b|established|-|0s|direct|fast|-|1 packet, 66B',
    ),
  );
  const format = '{{.way}} {{.ageMs}} {{with .fastPath}}{{.toClient.bytes}}{{end}}';
  t.match(await weft(agent, ['flows', '--format', format]), {
    code: 0,
    stdout: /^vip 4000 66\nvip 1000 \ndirect 0 66\n$/,
  });
});
