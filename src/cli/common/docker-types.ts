/**
 * Objects of the Docker Engine API as the CLI reads them. Each field is optional, because an agent of
 * another version may omit the field.
 */

import type { Loose } from '../../core/schemas.ts';
import type * as Container from '../../protocol/docker/container-spec.ts';
import type * as Api from '../../protocol/docker/docker-api.ts';
import type * as Spec from '../../protocol/docker/service-spec.ts';

export type Content = Loose<Api.Content>;
export type Network = Loose<Api.Network>;
export type Node = Loose<Api.Node>;
export type NodeSpec = Loose<Api.NodeSpec>;
export type Service = Loose<Api.Service>;
export type ServiceStatus = Loose<Api.ServiceStatus>;
export type Swarm = Loose<Api.Swarm>;
export type SystemInfo = Loose<Api.SystemInfo>;
export type SystemVersion = Loose<Api.SystemVersion>;
export type Task = Loose<Api.Task>;

export type ContainerSpec = Loose<Container.ContainerSpec>;
export type GenericResourceSpec = Loose<Spec.GenericResourceSpec>;
export type PortConfig = Loose<Spec.PortConfig>;
export type ResourceRequirements = Loose<Spec.ResourceRequirements>;
export type ServiceSpec = Loose<Spec.ServiceSpec>;
export type TaskSpec = Loose<Spec.TaskSpec>;

/** Digest and platforms of an image in a registry. */
export interface DistributionInspect {
  readonly Descriptor?: { readonly digest?: string };
  readonly Platforms?: readonly { readonly os?: string; readonly architecture?: string }[] | null;
}
