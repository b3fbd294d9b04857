import { test } from 'tap';
import { type OffloadFacts, reportOffloads } from '../../src/dataplane/offload-report.ts';
import { EINVAL, EIO } from '../../src/io/linux/ffi.ts';

const ALL: OffloadFacts = {
  segmentation: true,
  gro: true,
  peers: 5,
  refusedPeers: 0,
  segmentError: 0,
  ports: 3,
  portsWithoutTcp: 0,
  portsWithoutUdp: 0,
};

/** Returns the disabled offloads with their reasons. */
function missing(threads: readonly Partial<OffloadFacts>[], kernel: string): readonly string[] {
  return reportOffloads(
    threads.map((facts) => ({ ...ALL, ...facts })),
    kernel,
  ).flatMap(({ offload, enabled, reason }) => (enabled ? [] : [`${offload}: ${reason}`]));
}

for (const [name, threads, kernel, expected] of [
  ['a kernel that supports all offloads', [{}, {}], '6.18.0-rc3+', []],
  [
    'Debian 12',
    [{ portsWithoutUdp: 3 }],
    '6.1.0-38-amd64',
    ['udp-superframes: kernel 6.1.0-38-amd64 refuses UDP superframes on TAPs (needs 6.2)'],
  ],
  [
    'a recent kernel that refuses superframes on some TAPs',
    [{ portsWithoutTcp: 1 }, { portsWithoutTcp: 2, portsWithoutUdp: 1 }],
    '6.6.47',
    [
      'tcp-superframes: kernel 6.6.47 refuses TCP superframes on 2 of 3 TAPs',
      'udp-superframes: kernel 6.6.47 refuses UDP superframes on 1 of 3 TAPs',
    ],
  ],
  [
    'an IPsec route that only one of two threads has used',
    [{}, { refusedPeers: 1, segmentError: EIO }],
    '6.12.1',
    [
      'udp-segment: kernel 6.12.1 refuses UDP_SEGMENT to 1 of 5 nodes with EIO: IPsec protects the route',
    ],
  ],
  [
    'a device without checksum offload on an old kernel',
    [{ refusedPeers: 5, segmentError: EIO }],
    '6.1.0',
    [
      'udp-segment: kernel 6.1.0 refuses UDP_SEGMENT to 5 of 5 nodes with EIO: IPsec protects the route, or the device has no TX checksum offload (needs 6.11 then)',
    ],
  ],
  [
    'a refusal without a known cause',
    [{ refusedPeers: 2, segmentError: EINVAL }],
    '6.12.1',
    ['udp-segment: kernel 6.12.1 refuses UDP_SEGMENT to 2 of 5 nodes with EINVAL'],
  ],
  [
    'a kernel without UDP_GRO',
    [{ gro: false }],
    '4.18.0',
    ['udp-gro: kernel 4.18.0 has no UDP_GRO (needs 5.0)'],
  ],
  [
    '--udp-segmentation off',
    [{ segmentation: false, portsWithoutUdp: 3 }],
    '6.18.0',
    [
      'udp-segment: switched off by --udp-segmentation',
      'udp-superframes: switched off by --udp-segmentation',
    ],
  ],
] as const) {
  test(`reports the disabled offloads for ${name}`, (t) => {
    t.same(missing(threads, kernel), expected);
    t.end();
  });
}
