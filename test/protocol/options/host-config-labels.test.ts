import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  formatHostConfig,
  type HostConfig,
  parseHostConfig,
} from '../../../src/protocol/options/host-config-labels.ts';

const PROFILE = JSON.stringify(
  {
    defaultAction: 'SCMP_ACT_ALLOW',
    syscalls: [{ names: ['chmod', 'mkdir'], action: 'SCMP_ACT_ERRNO', comment: 'no, never' }],
  },
  null,
  2,
);

test('labels in the syntax of docker run give the host options', () => {
  const labels = {
    'weft.privileged': 'true',
    'weft.devices': '/dev/fuse, /dev/sda:/dev/xvda:r,/dev/kvm:rw,nvidia.com/gpu=0',
    'weft.gpus': '"device=0,2",driver=nvidia,"capabilities=compute,utility"',
    'weft.shm-size': '1.5g',
    'weft.network-mode': 'host',
    'weft.security-opt': 'no-new-privileges,label:level:s0:c1,c2,seccomp={"a":[1,2],"b":3}',
    'weft.ulimits': 'nofile=1024:2048,memlock=-1',
    other: 'x',
  };
  assert.deepEqual(parseHostConfig(labels), {
    privileged: true,
    devices: [
      { source: '/dev/fuse' },
      { source: '/dev/sda', target: '/dev/xvda', permissions: 'r' },
      { source: '/dev/kvm', permissions: 'rw' },
      { source: 'nvidia.com/gpu=0' },
    ],
    gpus: [{ deviceIds: ['0', '2'], driver: 'nvidia', capabilities: ['compute', 'utility'] }],
    shmSizeBytes: 1.5 * 2 ** 30,
    networkMode: 'host',
    securityOpt: ['no-new-privileges=true', 'label=level:s0:c1,c2', 'seccomp={"a":[1,2],"b":3}'],
    ulimits: [
      { Name: 'nofile', Soft: 1024, Hard: 2048 },
      { Name: 'memlock', Soft: -1, Hard: -1 },
    ],
  });
});

test('labels without an effect give no host option', () => {
  const labels = {
    'weft.privileged': 'false',
    'weft.devices': '[]',
    'weft.gpus': '',
    'weft.shm-size': '0',
  };
  assert.deepEqual(parseHostConfig(labels), {});
  assert.deepEqual(formatHostConfig({ privileged: false, devices: [], shmSizeBytes: 0 }), {});
});

test('simple options give plain labels', () => {
  const config: HostConfig = {
    devices: [{ source: '/dev/a' }, { source: '/dev/b', target: '/dev/c' }],
    gpus: [{ count: 'all' }],
    shmSizeBytes: 2 ** 26,
  };
  assert.deepEqual(formatHostConfig(config), {
    'weft.devices': '/dev/a,/dev/b:/dev/c',
    'weft.gpus': 'all',
    'weft.shm-size': '64m',
  });
});

test('odd paths, seccomp profiles and several GPU requests survive their labels', () => {
  const config: HostConfig = {
    devices: [
      { source: '/dev/serial/by-path/pci-0000:00:14.0-usb-0:1:1.0-port0', target: '/dev/ttyUSB0' },
      { source: '/dev/serial/by-id/usb-Acme,_Inc."x" ', permissions: 'rw' },
    ],
    gpus: [{ count: 2, options: { a: '1,2', b: '"' } }, { deviceIds: ['GPU-1', 'GPU-2'] }],
    shmSizeBytes: 1_000_001,
    securityOpt: [`seccomp=${PROFILE}`, 'apparmor=a,b'],
  };
  assert.deepEqual(parseHostConfig(formatHostConfig(config)), config);
});

for (const [label, text, message] of [
  ['weft.privileged', 'yes', /^expected true or false, "yes" was given$/],
  ['weft.devices', 'fuse', /expected \/dev\/NAME/],
  ['weft.devices', '/dev/a:/dev/b:rx', /expected \/dev\/NAME/],
  ['weft.devices', '/dev/a,', /"" was given/],
  ['weft.devices', '[1]', /a JSON array of strings/],
  ['weft.devices', Array(65).fill('/dev/a').join(), /at most 64 items/],
  ['weft.gpus', 'some', /expected all, a count/],
  ['weft.gpus', 'device=0,1', /quotes around a list/],
  ['weft.gpus', '1,count=2', /count once/],
  ['weft.shm-size', '-1', /a size such as/],
  ['weft.network-mode', 'container:db', /host, bridge or none/],
  ['weft.security-opt', 'seccomp=./profile.json', /JSON text of a profile/],
  ['weft.security-opt', 'other=1', /one of apparmor/],
  ['weft.ulimits', 'files=1', /one of core/],
  ['weft.ulimits', 'nofile=2:1', /does not exceed/],
] as const) {
  test(`${label}=${text.slice(0, 24)} is refused`, () => {
    assert.throws(() => parseHostConfig({ [label]: text }), { label, message });
  });
}

test('a 64-bit ulimit keeps its digits', () => {
  const labels = { 'weft.ulimits': 'memlock=9223372036854775807' };
  assert.deepEqual(formatHostConfig(parseHostConfig(labels)), labels);
});

test('a device that its label would change is refused', () => {
  const devices = [{ source: '/dev/a', target: 'b0' }];
  assert.throws(() => formatHostConfig({ devices }), { label: 'weft.devices' });
});
