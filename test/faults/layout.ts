// Connects the hosts of a fault run: on one link, or in three sites.
import type { Lab, LabHost } from '../support/lab/lab.ts';
import { addOutsideHost, openThreeSites, SITES_BLOCK } from '../support/lab/sites.ts';
import { hasSites, OUTSIDE, type Plan } from './plan.ts';

/** Host of a node, and its connection to the other hosts. */
export interface Place {
  readonly host: LabHost;
  /** Commands of `ip` that each boot repeats. */
  readonly routes: readonly string[];
}

export interface Layout {
  /** Places in the order of the plan's nodes. */
  readonly places: readonly Place[];
  readonly outside: LabHost;
}

export async function buildLayout(lab: Lab, plan: Plan): Promise<Layout> {
  const layout = hasSites(plan) ? await inSites(lab, plan) : onOneLink(lab, plan);
  const places = layout.places.map(({ host, routes }, index) => ({
    host,
    // Every second host has two uplinks, so the replies of its published ports depend on marks.
    routes: [...routes, ...(index % 2 === 1 ? twoUplinks(host, layout.outside) : [])],
  }));
  for (const { host, routes } of places) lab.ip(routes, host);
  return { ...layout, places };
}

function onOneLink(lab: Lab, { nodes }: Plan): Layout {
  const places = nodes.map(({ name }) => ({ host: lab.addHost(name), routes: [] }));
  return { places, outside: lab.addHost(OUTSIDE) };
}

async function inSites(lab: Lab, { nodes }: Plan): Promise<Layout> {
  const sites = await openThreeSites(lab);
  const places: Place[] = [];
  for (const node of nodes) {
    const site = sites[node.site! - 1]!;
    const host = await site.addHost(node.name);
    // A second uplink or a VPN takes the default route, and must not cut off the other sites.
    const routes = [`route add ${SITES_BLOCK} via ${host.gateway}`];
    places.push({ host, routes });
  }
  return { places, outside: addOutsideHost(lab, OUTSIDE) };
}

function twoUplinks({ gateway }: LabHost, outside: LabHost): string[] {
  return [
    'link add wan0 up type veth peer name wan1',
    'link set wan1 up',
    ...(gateway === undefined ? [] : ['route del default']),
    `route add default via ${gateway ?? outside.address} metric 200`,
    'route add default dev wan0 metric 100',
  ];
}
