import * as z from 'zod';
import { type Infer, lazyObject } from '../../../core/schemas.ts';
import type { NetworkChoice } from '../../../protocol/session-protocol.ts';

/** Settings that a Docker network requires of its cluster network. Absent ones accept anything. */
export type RequestedNetwork = Omit<NetworkChoice, 'labels'>;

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

/** Container or task that owns an endpoint, as announced to other nodes and shown to operators. */
export type OwnerRecord = Infer<typeof ownerSchema>;
const ownerSchema = lazyObject(() => ({
  id: z.string(),
  name: z.string(),
  aliases: z.array(z.string()),
  serviceId: z.string(),
  /** True if the container's labels name a service, or are not known yet. */
  mayJoin: z.boolean().exactOptional(),
  /** DNS names of the container or task, valid on all its networks. */
  names: z.array(z.string()),
}));

/** Address pool that weft's IPAM driver allocated for one address family of one Docker network. */
export type PoolRecord = Infer<typeof poolSchema>;
const poolSchema = lazyObject(() => ({
  id: z.string(),
  ipv6: z.boolean(),
  /** Subnet that was returned to Docker. It identifies the pool in `CreateNetwork`. */
  pool: z.string(),
  gateway: z.union([z.string(), z.undefined()]),
  /** Name of the cluster network, if the IPAM option `weft.network` specifies the name. */
  name: z.string().exactOptional(),
  /** Settings that the user specified. */
  asked: askedSchema,
  /** ID of the Docker network that uses the address pool. Absent until that network is created. */
  networkId: z.string().exactOptional(),
}));

/** Local Docker network that uses the network driver `weft`. */
export type EngineNetworkRecord = Infer<typeof networkSchema>;
const networkSchema = lazyObject(() => ({
  id: z.string(),
  /** Name of the cluster network. Absent until Docker has reported it. */
  name: z.string().exactOptional(),
  /** ID of the cluster network. Absent until the driver has found or created that. */
  clusterId: z.string().exactOptional(),
  asked: askedSchema.extend({
    ipv6: z.boolean(),
    subnet6: z.string().exactOptional(),
    gateway6: z.string().exactOptional(),
    apart6: apartSchema,
    internal: z.boolean(),
    options: optionsSchema,
  }),
}));

/** Container endpoint on a Docker network that uses the driver `weft`. */
export type EngineEndpointRecord = Infer<typeof endpointSchema>;
const endpointSchema = lazyObject(() => ({
  id: z.string(),
  /** ID of the endpoint's local Docker network. */
  networkId: z.string(),
  /** ID of the cluster network behind the endpoint's Docker network. */
  clusterId: z.string(),
  address: z.string(),
  address6: z.string().exactOptional(),
  mac: z.string(),
  /** Name of the endpoint's interface in the host's namespace. */
  device: z.string(),
  /** Path of the network namespace as dockerd sees it. Present between `Join` and `Leave`. */
  sandboxKey: z.string().exactOptional(),
  /** The container, or the task if weft started it. Absent until the container is known. */
  owner: ownerSchema.exactOptional(),
  /** Additional DNS names of the endpoint on this network. */
  names: z.array(z.string()),
  /** True if the endpoint belongs to a task of this node. */
  isTask: z.boolean(),
  /** Container of that task. An earlier weft did not save it. */
  containerId: z.string().exactOptional(),
  /** Name servers of a user's container. Absent until Docker has reported them. */
  dnsServers: z.array(z.string()).exactOptional(),
}));

/** Complete state that weft's Docker network driver saves on disk. */
export type DriverRecords = Infer<typeof driverRecordsSchema>;
export const driverRecordsSchema = lazyObject(() => ({
  /** Docker API version of the engine. Absent until the engine has reported its version. */
  apiVersion: z.string().optional(),
  /** Names that each container resolves on networks of other drivers, by container ID. */
  engineNames: z.record(z.string(), z.array(z.string())).optional(),
  /** Allocated address pools. The list is BOUNDED by {@link POOLS_MAX}. */
  pools: z.array(poolSchema).max(POOLS_MAX),
  /** Docker networks that use the driver `weft`. The list is BOUNDED by {@link NETWORKS_MAX}. */
  networks: z.array(networkSchema).max(NETWORKS_MAX),
  /** Endpoints on those networks. The list is BOUNDED by {@link ENDPOINTS_MAX}. */
  endpoints: z.array(endpointSchema).max(ENDPOINTS_MAX),
}));

/** State of Docker's embedded DNS, which a restarted agent uses until the engine responds. */
export type ResolverRecords = Pick<DriverRecords, 'apiVersion' | 'engineNames'>;
