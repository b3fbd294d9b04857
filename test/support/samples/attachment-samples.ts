import type { AttachmentRecord } from '../../../src/features/cni/node/attachment-record.ts';
import type { AttachRequest } from '../../../src/protocol/messages/attachment-messages.ts';

export const ATTACHMENT_KEY = { cniNetwork: 'podman', containerId: 'c1', ifName: 'eth0' };

/** Request that uses every field. */
export const ATTACH_REQUEST: AttachRequest = {
  ...ATTACHMENT_KEY,
  netnsPath: '/run/netns/c1',
  network: 'app',
  name: 'web-1',
  aliases: ['www'],
  labels: { 'weft.service': 'web' },
  portMappings: [{ protocol: 'tcp', hostPort: 8080, containerPort: 80, hostIp: '192.0.2.1' }],
  addresses: ['10.0.1.5'],
  isChained: false,
};

/** Returns a complete attachment on a dual-stack network. */
export function attachmentRecord(more: Partial<AttachRequest> = {}): AttachmentRecord {
  return {
    id: 'a1',
    request: { ...ATTACH_REQUEST, ...more },
    netnsId: 'cookie 7',
    network: {
      id: 'n1',
      name: 'app',
      vni: 4097,
      subnet: '10.0.1.0/24',
      gateway: '10.0.1.1',
      subnet6: 'fd00:1::/64',
      gateway6: 'fd00:1::1',
      ingress: false,
    },
    address: '10.0.1.5',
    address6: 'fd00:1::5',
    mtuBytes: 1450,
    hasNames: true,
    index: 2,
  };
}
