import type { ApiSession } from './session.ts';

export const VNI = 'com.docker.network.driver.overlay.vxlanid_list';

/** Creates an overlay network, waits for its subnet, and returns its ID. */
export async function createNetwork(api: ApiSession, Name: string, more = {}): Promise<string> {
  const body = { Name, Driver: 'overlay', CheckDuplicate: true, ...more };
  const { Id = '' } = await api.step(`network: create ${Name}`, 'POST /networks/create', body);
  await api.until(`/networks/${Name}`, ({ Options }) => Object(Options)[VNI]);
  return Id;
}

/** Creates, lists and removes overlay networks. Engine 28 fails to allocate an IPv6 subnet. */
export async function networks(api: ApiSession): Promise<void> {
  const { Id = '' } = await api.until('/networks/ingress', ({ Options }) => Object(Options)[VNI]);
  api.name(Id, 'ingress');
  const specs = {
    plain: { Foo: 1 },
    vni: { Options: { [VNI]: '257' } },
    full: {
      Attachable: true,
      Internal: true,
      Labels: { tier: 'db' },
      Options: { encrypted: '', 'com.docker.network.driver.mtu': '1400' },
      IPAM: {
        Driver: 'default',
        Config: [{ Subnet: '10.90.0.0/16', IPRange: '10.90.5.0/24', Gateway: '10.90.5.254' }],
      },
    },
  };
  for (const [name, spec] of Object.entries(specs)) {
    await createNetwork(api, name, spec);
    await api.step(`network: inspect ${name}`, `GET /networks/${name}`);
  }
  await api.step('network: list by label', 'GET /networks?filters={"label":["tier=db"]}');
  await api.step('network: unknown filter', 'GET /networks?filters={"color":["red"]}');
  await api.step('network: create twice', 'POST /networks/create', {
    Name: 'plain',
    Driver: 'overlay',
    CheckDuplicate: true,
  });
  await api.step('network: inspect in the wrong scope', 'GET /networks/plain?scope=local');
  await api.step('network: remove', 'DELETE /networks/vni');
  await api.step('network: remove twice', 'DELETE /networks/vni');
  await api.step('network: prune', 'POST /networks/prune?filters={"label":["tier"]}');
}

/** Replaces the ingress network to change its subnet, as Docker's manual describes. */
export async function ingress(api: ApiSession): Promise<void> {
  const second = { Name: 'second', Driver: 'overlay', Ingress: true };
  await api.step('ingress: create a second one', 'POST /networks/create', second);
  await api.step('ingress: list', 'GET /networks?filters={"name":["ingress"]}');
  await api.step('ingress: remove', 'DELETE /networks/ingress');
  await api.until('/networks/ingress', (_, status) => status === 404);
  const IPAM = { Config: [{ Subnet: '10.99.0.0/24', Gateway: '10.99.0.1' }] };
  await createNetwork(api, 'ingress', { Ingress: true, IPAM, Options: { [VNI]: '5000' } });
  await api.step('ingress: list the new one', 'GET /networks?filters={"name":["ingress"]}');
}
