import { z } from 'zod';
import type { NetworkChoice } from '../protocol/session-protocol.ts';

/** Settings that a Docker network requires of its cluster network. Absent ones accept anything. */
export type RequestedNetwork = Omit<NetworkChoice, 'labels'>;

/** Address pool that weft's IPAM driver allocated for one address family of one Docker network. */
export interface PoolRecord {
  readonly id: string;
  readonly ipv6: boolean;
  /** Subnet that was returned to Docker. It identifies the pool in `CreateNetwork`. */
  readonly pool: string;
  readonly gateway: string | undefined;
  /** Name of the cluster network, if the IPAM option `weft.network` specifies the name. */
  readonly name?: string;
  /** Settings that the user specified. */
  readonly asked: Pick<RequestedNetwork, 'subnet' | 'gateway' | 'ipRange' | 'apart'>;
  /** ID of the Docker network that uses the address pool. Absent until that network is created. */
  readonly networkId?: string;
}

/** Local Docker network that uses the network driver `weft`. */
export interface EngineNetworkRecord {
  readonly id: string;
  /** Name of the cluster network. Absent until Docker has reported it. */
  readonly name?: string;
  /** ID of the cluster network. Absent until the driver has found or created that. */
  readonly clusterId?: string;
  readonly asked: RequestedNetwork;
}

/** Container or task that owns an endpoint, as announced to other nodes and shown to operators. */
export interface OwnerRecord {
  readonly id: string;
  readonly name: string;
  readonly aliases: readonly string[];
  readonly serviceId: string;
  /** True if the container's labels name a service, or are not known yet. */
  readonly mayJoin?: boolean;
  /** DNS names of the container or task, valid on all its networks. */
  readonly names: readonly string[];
}

/** Container endpoint on a Docker network that uses the driver `weft`. */
export interface EngineEndpointRecord {
  readonly id: string;
  /** ID of the endpoint's local Docker network. */
  readonly networkId: string;
  /** ID of the cluster network behind the endpoint's Docker network. */
  readonly clusterId: string;
  readonly address: string;
  readonly address6?: string;
  readonly mac: string;
  /** Name of the endpoint's interface in the host's namespace. */
  readonly device: string;
  /** Path of the network namespace as dockerd sees it. Present between `Join` and `Leave`. */
  readonly sandboxKey?: string;
  /** The container, or the task if weft started it. Absent until the container is known. */
  readonly owner?: OwnerRecord;
  /** Additional DNS names of the endpoint on this network. */
  readonly names: readonly string[];
  /** True if the endpoint belongs to a task of this node. */
  readonly isTask: boolean;
}

/** State of Docker's embedded DNS, which a restarted agent uses until the engine responds. */
export interface ResolverRecords {
  /** Docker API version of the engine. Absent until the engine has reported its version. */
  readonly apiVersion?: string | undefined;
  /** Names that each container resolves on networks of other drivers, by container ID. */
  readonly engineNames?: Readonly<Record<string, readonly string[]>> | undefined;
}

/** Complete state that weft's Docker network driver saves on disk. */
export interface DriverRecords extends ResolverRecords {
  /** Allocated address pools. The list is BOUNDED by {@link POOLS_MAX}. */
  readonly pools: readonly PoolRecord[];
  /** Docker networks that use the driver `weft`. The list is BOUNDED by {@link NETWORKS_MAX}. */
  readonly networks: readonly EngineNetworkRecord[];
  /** Endpoints on those networks. The list is BOUNDED by {@link ENDPOINTS_MAX}. */
  readonly endpoints: readonly EngineEndpointRecord[];
}

/** Maximum number of `weft` networks per engine. */
export const NETWORKS_MAX = 1_024;
export const POOLS_MAX: number = 4 * NETWORKS_MAX;
/** Maximum number of auxiliary addresses (`--aux-address`) per subnet. */
export const APART_MAX = 256;
/** Maximum number of endpoints per engine. A Linux host runs out of processes before that. */
export const ENDPOINTS_MAX = 16_384;

const optionsSchema = z.record(z.string(), z.string());
const apartSchema = z.array(z.string()).max(APART_MAX).exactOptional();
const askedSchema = z.object({
  apart: apartSchema,
  subnet: z.string().exactOptional(),
  gateway: z.string().exactOptional(),
  ipRange: z.string().exactOptional(),
});
const ownerSchema = z.object({
  id: z.string(),
  name: z.string(),
  aliases: z.array(z.string()),
  serviceId: z.string(),
  mayJoin: z.boolean().exactOptional(),
  names: z.array(z.string()),
});

/** Schema of the file in which the Docker network driver saves its state across agent restarts. */
export const driverRecordsSchema: z.ZodType<DriverRecords> = z.object({
  apiVersion: z.string().optional(),
  engineNames: z.record(z.string(), z.array(z.string())).optional(),
  pools: z
    .array(
      z.object({
        id: z.string(),
        ipv6: z.boolean(),
        pool: z.string(),
        gateway: z.union([z.string(), z.undefined()]),
        name: z.string().exactOptional(),
        asked: askedSchema,
        networkId: z.string().exactOptional(),
      }),
    )
    .max(POOLS_MAX),
  networks: z
    .array(
      z.object({
        id: z.string(),
        name: z.string().exactOptional(),
        clusterId: z.string().exactOptional(),
        asked: askedSchema.extend({
          ipv6: z.boolean(),
          subnet6: z.string().exactOptional(),
          gateway6: z.string().exactOptional(),
          apart6: apartSchema,
          internal: z.boolean(),
          options: optionsSchema,
        }),
      }),
    )
    .max(NETWORKS_MAX),
  endpoints: z
    .array(
      z.object({
        id: z.string(),
        networkId: z.string(),
        clusterId: z.string(),
        address: z.string(),
        address6: z.string().exactOptional(),
        mac: z.string(),
        device: z.string(),
        sandboxKey: z.string().exactOptional(),
        owner: ownerSchema.exactOptional(),
        names: z.array(z.string()),
        isTask: z.boolean(),
      }),
    )
    .max(ENDPOINTS_MAX),
});
