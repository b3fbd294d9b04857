import {
  isIngressPort,
  type PortConfig,
  type PortName,
  type ServiceSpec,
} from '../../core/service-spec.ts';
import { AUTOMATIC_PORT_MAX, AUTOMATIC_PORT_MIN, portName } from '../objects/port-allocation.ts';
import type { ServiceRecord } from '../state/records.ts';
import type { ApiContext } from './api-context.ts';

/** Ports of this host that no service can have, because a process of the host has them. */
export interface HeldPorts {
  /** Those that the spec asks for by number. */
  readonly asked: readonly { readonly port: number; readonly holder: string }[];
  /** Those that must not be chosen for it. */
  readonly automatic: ReadonlySet<PortName>;
}

/**
 * Finds the ports of a spec that are taken on this host, by one read of the socket tables. Ports in host
 * mode are not looked at: their tasks may run elsewhere.
 *
 * @param previous - The service as it is: its own ports are held by weft.
 */
export async function heldPorts(
  context: Pick<ApiContext, 'portHolders' | 'state'>,
  spec: ServiceSpec,
  previous: ServiceRecord | undefined,
): Promise<HeldPorts> {
  const { portHolders, state } = context;
  const ingress = (spec.EndpointSpec?.Ports ?? []).filter(isIngressPort);
  const mine = new Set(previous?.ports.map(portName));
  const isNew = ingress.some((port) => port.PublishedPort === 0 || !mine.has(portName(port)));
  if (portHolders === undefined || !isNew) return { asked: [], automatic: new Set() };
  // Another service's port is refused with that service's name.
  const published = new Set([...state.all('services')].flatMap(({ ports }) => ports.map(portName)));
  const asked = ingress
    .filter((port) => port.PublishedPort !== 0)
    .map(portName)
    .filter((name) => !mine.has(name) && !published.has(name));
  const automatic = automaticPorts(ingress).filter((name) => !published.has(name));
  const holders = await portHolders([...asked, ...automatic]);
  return {
    asked: asked.flatMap((name) => {
      const holder = holders.get(name);
      return holder === undefined ? [] : [{ port: numberOf(name), holder }];
    }),
    automatic: new Set(automatic.filter((name) => holders.has(name))),
  };
}

/** Ports that may be chosen for those of `ports` that have no number. */
function automaticPorts(ports: readonly PortConfig[]): readonly PortName[] {
  const protocols = new Set(ports.filter((p) => p.PublishedPort === 0).map((p) => p.Protocol));
  const count = AUTOMATIC_PORT_MAX - AUTOMATIC_PORT_MIN + 1;
  return [...protocols].flatMap((protocol) =>
    Array.from({ length: count }, (_, at): PortName => `${protocol}/${AUTOMATIC_PORT_MIN + at}`),
  );
}

function numberOf(name: PortName): number {
  return Number(name.slice(name.indexOf('/') + 1));
}
