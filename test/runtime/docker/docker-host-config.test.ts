import { test } from 'tap';
import type { HostConfigRequest } from '../../../src/io/docker/run-objects.ts';
import { neededDevices } from '../../../src/protocol/options/host-config-devices.ts';
import { parseHostConfig } from '../../../src/protocol/options/host-config-labels.ts';
import { withHostOptions } from '../../../src/runtime/docker/docker-host-config.ts';

const BASE: HostConfigRequest = {
  NetworkMode: 'default',
  RestartPolicy: { Name: 'no' },
  ReadonlyRootfs: false,
  Mounts: [],
};
const GPU = { Driver: '', Capabilities: [['gpu']], Options: {} };

for (const [text, request, needed] of [
  ['all', { ...GPU, Count: -1 }, ['gpu:0']],
  ['2', { ...GPU, Count: 2 }, ['gpu:1']],
  [
    '"device=1,GPU-a,2:0"',
    { ...GPU, DeviceIDs: ['1', 'GPU-a', '2:0'] },
    ['gpu:1', 'gpu:GPU-a', 'gpu:2'],
  ],
  [
    'driver=nvidia,capabilities=compute,options=a=b',
    { Driver: 'nvidia', Count: 1, Capabilities: [['compute', 'gpu']], Options: { a: 'b' } },
    ['gpu:0'],
  ],
] as const) {
  test(`weft.gpus=${text} gives the request of docker run --gpus`, async (t) => {
    const options = parseHostConfig({ 'weft.gpus': text });
    t.strictSame(withHostOptions(BASE, options), { ...BASE, DeviceRequests: [request] });
    t.same(neededDevices(options), needed);
  });
}

test('paths become device mappings, and CDI names become a request to the CDI driver', async (t) => {
  const options = parseHostConfig({ 'weft.devices': '/dev/a,acme.com/fpga=0,/dev/b:/dev/c:r' });
  t.strictSame(withHostOptions(BASE, options), {
    ...BASE,
    Devices: [
      { PathOnHost: '/dev/a', PathInContainer: '/dev/a', CgroupPermissions: 'rwm' },
      { PathOnHost: '/dev/b', PathInContainer: '/dev/c', CgroupPermissions: 'r' },
    ],
    DeviceRequests: [{ Driver: 'cdi', DeviceIDs: ['acme.com/fpga=0'] }],
  });
});

test('security options and ulimits add to those of the spec', async (t) => {
  const limit = (Name: string, value: number) => ({ Name, Soft: value, Hard: value });
  const base = {
    ...BASE,
    SecurityOpt: ['label=disable'],
    Ulimits: [limit('core', 1), limit('nofile', 2)],
  };
  const options = parseHostConfig({
    'weft.security-opt': 'systempaths=unconfined,apparmor:mine',
    'weft.ulimits': 'nofile=3',
  });
  t.strictSame(withHostOptions(base, options), {
    ...BASE,
    SecurityOpt: ['label=disable', 'apparmor=mine'],
    MaskedPaths: [],
    ReadonlyPaths: [],
    Ulimits: [limit('core', 1), limit('nofile', 3)],
  });
});
