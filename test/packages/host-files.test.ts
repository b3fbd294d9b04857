import { readFileSync } from 'node:fs';
import { matchesGlob } from 'node:path';
import { test } from 'tap';
import { deviceOf } from '../../src/features/containers/driver/driver-deps.ts';
import { HOST_DEVICE } from '../../src/node/host-network/host-interface.ts';
import { vethNamesOf } from '../../src/node/tasks/veth-pair.ts';
import { MISS_DEVICE, VXLAN_DEVICE } from '../../src/node/underlay/fast-path-tunnel.ts';

const OWN = [
  ...[HOST_DEVICE, VXLAN_DEVICE, MISS_DEVICE, deviceOf('0123456789abcdef')],
  ...Object.values(vethNamesOf('task')),
];
/** Interfaces of other software. `wt0` is NetBird's. */
const FOREIGN = ['eth0', 'wlp3s0', 'wg0', 'wt0', 'docker0', 'veth0123abc', 'wlx0123456789ab'];

for (const [file, setting] of [
  ['00-weft.link', /^OriginalName=(.*)$/m],
  ['00-weft.network', /^Name=(.*)$/m],
  ['85-weft.rules', /KERNEL=="(.*?)"/],
] as const) {
  test(`${file} matches every kind of weft's interfaces, and no others`, async (t) => {
    const text = readFileSync(`packaging/interfaces/${file}`, 'utf8');
    const patterns = setting.exec(text)?.[1]?.split(/[ |]/) ?? [];
    const matches = (name: string) => patterns.some((pattern) => matchesGlob(name, pattern));
    t.same([...OWN, ...FOREIGN].filter(matches), OWN);
  });
}
