// Calls of lucaslorentz/caddy-docker-proxy (generator/generator.go, services.go, containers.go).
import type { ApiObject, ApiSession } from '../docker-api/session.ts';
import { type Container, identityOf, SERVICE_NAME, tasksOf } from './front-end.ts';

/** Finds the upstreams that share a network with the container `own`. */
export async function caddy(api: ApiSession, own: string): Promise<void> {
  const shared = new Set<unknown>();
  const { NetworkSettings } = await api.prepare<Container>(`GET /containers/${own}/json`);
  for (const [name, { NetworkID }] of Object.entries(NetworkSettings.Networks)) {
    const network = await api.prepare(`GET /networks/${NetworkID}`);
    api.note(`caddy: network ${name}`, identityOf(network));
    shared.add(network.Id);
  }
  await api.step('caddy: configs', 'GET /configs');
  const names = new Map<string, unknown>();
  for (const container of await api.prepare<Container[]>('GET /containers/json')) {
    for (const { NetworkID, IPAddress } of Object.values(container.NetworkSettings.Networks)) {
      if (shared.has(NetworkID))
        names.set(IPAddress, container.Labels[SERVICE_NAME] ?? container.Names[0]);
    }
  }
  api.note(
    'caddy: containers',
    [...names.values()].map((Name) => ({ Name })),
  );
  for (const { ID, Spec, Endpoint } of await api.prepare<ApiObject[]>('GET /services')) {
    const vips: ApiObject[] = Object(Endpoint).VirtualIPs ?? [];
    const tasks = await api.prepare<ApiObject[]>(`GET ${tasksOf(ID)}`);
    const attachments = tasks.flatMap((task) => Object(task).NetworksAttachments);
    const addresses = attachments.flatMap((one) =>
      shared.has(one.Network.ID) ? one.Addresses : [],
    );
    api.note(`caddy: upstreams of ${Spec.Name}`, {
      vips: vips.filter(({ NetworkID }) => shared.has(NetworkID)).length,
      tasks: addresses.map((address) => names.get(address.split('/')[0])),
    });
  }
}
