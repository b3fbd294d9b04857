import type { EngineContainer, EngineEndpoint } from '../../../src/io/docker/engine-objects.ts';

/** Returns a sample running container on the default bridge. `fields` overrides the defaults. */
export function engineContainer(fields: Partial<EngineContainer> = {}): EngineContainer {
  const id = fields.id ?? 'c0ffee';
  return {
    id,
    name: `name-${id}`,
    labels: {},
    state: 'running',
    endpoints: [engineEndpoint('bridge')],
    imageId: 'sha256:1',
    hostname: id,
    isRunning: true,
    isPaused: false,
    pid: 7,
    health: undefined,
    networkMode: 'bridge',
    stopSignal: 15,
    sandboxKey: `/var/run/docker/netns/${id}`,
    dns: [],
    ...fields,
  };
}

/** Returns a sample endpoint on an engine network. The network's name also serves as its ID. */
export function engineEndpoint(network: string): EngineEndpoint {
  return {
    networkName: network,
    networkId: network,
    endpointId: `e-${network}`,
    address: '172.17.0.2',
    address6: '',
    mac: '02:42:ac:11:00:02',
    aliases: [],
  };
}
