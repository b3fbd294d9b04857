import { z } from 'zod';
import type { NetworkChoice } from '../manager/protocol/session-protocol.ts';

/** What a network of the engine asks of the network of the cluster behind it; what is absent may be anything. */
export type RequestedNetwork = Omit<NetworkChoice, 'labels'>;

/** A pool that the engine has been given: one family of one of its networks. */
export interface PoolRecord {
  readonly id: string;
  readonly ipv6: boolean;
  /** As it was answered, and what it is found by when its network is made. */
  readonly pool: string;
  readonly gateway: string | undefined;
  /** The network's name, if an option says it. */
  readonly name?: string;
  /** What its user gave. */
  readonly asked: Pick<RequestedNetwork, 'subnet' | 'gateway' | 'ipRange' | 'apart'>;
  /** The engine's network that it is of; absent until that is made. */
  readonly networkId?: string;
}

/** A network of the engine, of driver weft. */
export interface EngineNetworkRecord {
  readonly id: string;
  /** Of the cluster's network; absent until the engine has told it. */
  readonly name?: string;
  /** Id of the cluster's network; absent until there is one. */
  readonly clusterId?: string;
  readonly asked: RequestedNetwork;
}

/** Of an owner, what other nodes are told, and operators shown. */
export interface OwnerRecord {
  readonly id: string;
  readonly name: string;
  readonly aliases: readonly string[];
  readonly serviceId: string;
  /** What it is found by on all its networks. */
  readonly names: readonly string[];
}

/** An endpoint of the engine on one of these networks. */
export interface EngineEndpointRecord {
  readonly id: string;
  /** The engine's network. */
  readonly networkId: string;
  /** The cluster's. */
  readonly clusterId: string;
  readonly address: string;
  readonly address6?: string;
  readonly mac: string;
  /** Its TAP, as it is called in the host's namespace. */
  readonly device: string;
  /** The container's namespace, as a path of the engine; present from its join to its leave. */
  readonly sandboxKey?: string;
  /** The container that has it, or the task if weft started it; absent until that is known. */
  readonly owner?: OwnerRecord;
  /** What it is found by on this network besides. */
  readonly names: readonly string[];
  /** Whether it is of a task of this node. */
  readonly isTask: boolean;
}

/** State of an engine's DNS servers, for an agent that starts before the engine answers. */
export interface ResolverRecords {
  /** The engine's version of the Docker API; absent until the engine has told it. */
  readonly apiVersion?: string | undefined;
  /** Names on the engine's own networks that containers find, by the container's id. */
  readonly engineNames?: Readonly<Record<string, readonly string[]>> | undefined;
}

/** All that the driver keeps on disk. */
export interface DriverRecords extends ResolverRecords {
  /** BOUNDED by {@link POOLS_MAX}. */
  readonly pools: readonly PoolRecord[];
  /** BOUNDED by {@link NETWORKS_MAX}. */
  readonly networks: readonly EngineNetworkRecord[];
  /** BOUNDED by {@link ENDPOINTS_MAX}. */
  readonly endpoints: readonly EngineEndpointRecord[];
}

/** Networks of one engine. */
export const NETWORKS_MAX = 1_024;
export const POOLS_MAX: number = 4 * NETWORKS_MAX;
/** Addresses of a subnet that are given to nobody (`--aux-address`). */
export const APART_MAX = 256;
/** Endpoints of one engine: a Linux host runs out of processes before. */
export const ENDPOINTS_MAX = 16_384;

const words = z.record(z.string(), z.string());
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
  names: z.array(z.string()),
});

/** Reads what an earlier agent has written. */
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
          options: words,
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
