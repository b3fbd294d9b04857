import * as z from 'zod';
import type { Labels } from '../../../protocol/docker/docker-api.ts';
import { IMAGE_LABEL, NAMESPACE_LABEL } from '../../../protocol/docker/namespace.ts';
import type { PortConfig, ServiceSpec } from '../../../protocol/docker/service-spec.ts';

/** Service of a Docker Swarm, as the engine lists it. */
export interface SwarmService {
  readonly ID: string;
  readonly Spec: ServiceSpec & { readonly Name: string };
  /** Published ports, with the numbers that Swarm has allocated. */
  readonly Endpoint?: { readonly Ports?: readonly PortConfig[] };
}

/** Network of a Docker Swarm, as the engine lists it. */
export interface SwarmNetwork {
  readonly Id: string;
  readonly Name: string;
  readonly Driver?: string;
  readonly EnableIPv6?: boolean;
  readonly Internal?: boolean;
  readonly Attachable?: boolean;
  readonly Ingress?: boolean;
  readonly IPAM?: {
    readonly Driver?: string;
    readonly Config?: readonly { readonly Subnet?: string }[] | null;
  };
  readonly Options?: Labels | null;
  readonly Labels?: Labels | null;
}

/** Secret or config of a Docker Swarm. The engine never returns the data of a secret. */
export interface SwarmContent {
  readonly ID: string;
  readonly Spec: {
    readonly Name: string;
    readonly Labels?: Labels | null;
    readonly Data?: string;
    readonly Templating?: { readonly Name?: string };
  };
}

export interface SwarmNode {
  readonly ID: string;
  readonly Spec: { readonly Labels?: Labels | null; readonly Availability?: string };
  readonly Description?: { readonly Hostname?: string };
}

export interface SwarmTask {
  readonly ServiceID?: string;
  readonly NodeID?: string;
  readonly DesiredState?: string;
}

/** Objects of a Docker Swarm. Each object keeps the fields that these types omit. */
export interface SwarmState {
  readonly services: readonly SwarmService[];
  readonly networks: readonly SwarmNetwork[];
  readonly secrets: readonly SwarmContent[];
  readonly configs: readonly SwarmContent[];
  readonly nodes: readonly SwarmNode[];
  readonly tasks: readonly SwarmTask[];
}

/** Returns the schema of a list whose objects have the fields of `shape`, and any others. */
function listOf<Item>(shape: z.ZodRawShape): z.ZodType<readonly Item[]> {
  const item = z.looseObject(shape);
  return z.array(z.custom<Item>((value) => item.safeParse(value).success));
}

const ID = z.string();
const named = z.looseObject({ Name: z.string() });

/** Schema of the engine's lists. Checks only the identifying fields: the engine validates specs. */
export const swarmStateSchema: z.ZodType<SwarmState> = z.object({
  services: listOf<SwarmService>({ ID, Spec: named.extend({ TaskTemplate: z.looseObject({}) }) }),
  networks: listOf<SwarmNetwork>({ Id: ID, Name: z.string() }),
  secrets: listOf<SwarmContent>({ ID, Spec: named }),
  configs: listOf<SwarmContent>({ ID, Spec: named }),
  nodes: listOf<SwarmNode>({ ID, Spec: z.looseObject({}) }),
  tasks: listOf<SwarmTask>({}),
});

/** Returns the name of the stack that owns an object, if any. */
export function stackOf(labels: Labels | null | undefined): string | undefined {
  return labels?.[NAMESPACE_LABEL];
}

/** Returns labels without those that `stack deploy` sets by itself. */
export function ownLabels(labels: Labels | null | undefined): Labels {
  return Object.fromEntries(
    Object.entries(labels ?? {}).filter(
      ([name]) => name !== NAMESPACE_LABEL && name !== IMAGE_LABEL,
    ),
  );
}

/** Returns the host name of a node, or undefined if the node is unknown. */
export function hostnameOf({ nodes }: SwarmState, nodeId: string | undefined): string | undefined {
  return nodes.find(({ ID }) => ID === nodeId)?.Description?.Hostname;
}
