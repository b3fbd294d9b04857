// Inputs of the CNI plugin, in the forms that the runtimes send.

import type { CniCall, Environment } from '../../../../src/features/cni/calls/cni-call.ts';
import type { JsonObject } from '../../../../src/features/cni/calls/json-fields.ts';
import type {
  Attachment,
  AttachRequest,
} from '../../../../src/protocol/messages/attachment-messages.ts';

export const POD_ARGS = 'IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-0';

/** Result of the reference plugin `bridge` in version 1.0.0. */
export const BRIDGE_RESULT = {
  cniVersion: '1.0.0',
  interfaces: [
    { name: 'cni0', mac: '00:11:22:33:44:55' },
    { name: 'eth0', mac: '99:88:77:66:55:44', sandbox: '/run/netns/c1' },
  ],
  ips: [{ interface: 1, address: '10.88.0.5/16', gateway: '10.88.0.1' }],
  routes: [{ dst: '0.0.0.0/0' }],
  dns: { nameservers: ['10.88.0.1'], search: ['dns.podman'] },
} as const;

/** Creates an ADD. The arguments replace or add keys and variables. */
export function callWith(config: JsonObject, env: Environment = {}): CniCall {
  return {
    config: { cniVersion: '1.0.0', name: 'net', type: 'weft-cni', ...config },
    env: {
      CNI_COMMAND: 'ADD',
      CNI_CONTAINERID: 'c1',
      CNI_NETNS: '/run/netns/c1',
      CNI_IFNAME: 'eth0',
      ...env,
    },
  };
}

/** Returns the configuration keys that carry a pod's annotations. */
export function annotated(annotations: JsonObject): JsonObject {
  return { runtimeConfig: { 'io.kubernetes.cri.pod-annotations': annotations } };
}

/** Creates the agent's response to a request on a dual-stack network. */
export function attachmentOf(request: AttachRequest): Attachment {
  const { cniNetwork, containerId, ifName, netnsPath, network } = request;
  return {
    ...{ cniNetwork, containerId, ifName, netnsPath, network, name: containerId },
    mac: '02:42:0a:00:01:05',
    mtu: 1450,
    addresses: [
      { address: '10.0.1.5/24', gateway: '10.0.1.1' },
      { address: 'fd00:1::5/64', gateway: 'fd00:1::1' },
    ],
    routes: [{ destination: '0.0.0.0/0', gateway: '10.0.1.1', metric: 1000 }],
    dns: { nameservers: ['10.0.1.1'], search: [`${network}.weft`], options: ['ndots:0'] },
    portMappings: [],
  };
}
