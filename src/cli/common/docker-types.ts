/**
 * Objects of the Docker Engine API as the CLI reads them. Each field is optional, because an agent of
 * another version may omit the field.
 */

import type * as Container from '../../core/container-spec.ts';
import type * as Api from '../../core/docker-api.ts';
import type * as Spec from '../../core/service-spec.ts';

/**
 * Variant of `T` whose fields are optional at every depth. Maps, such as labels, keep their type.
 */
type DeepPartial<T> = T extends readonly (infer Item)[]
  ? readonly DeepPartial<Item>[]
  : T extends object
    ? string extends keyof T
      ? T
      : { readonly [Field in keyof T]?: DeepPartial<T[Field]> }
    : T;

export type Content = DeepPartial<Api.Content>;
export type Network = DeepPartial<Api.Network>;
export type Node = DeepPartial<Api.Node>;
export type NodeSpec = DeepPartial<Api.NodeSpec>;
export type Service = DeepPartial<Api.Service>;
export type ServiceStatus = DeepPartial<Api.ServiceStatus>;
export type Swarm = DeepPartial<Api.Swarm>;
export type SystemInfo = DeepPartial<Api.SystemInfo>;
export type SystemVersion = DeepPartial<Api.SystemVersion>;
export type Task = DeepPartial<Api.Task>;

export type ContainerSpec = DeepPartial<Container.ContainerSpec>;
export type GenericResourceSpec = DeepPartial<Spec.GenericResourceSpec>;
export type PortConfig = DeepPartial<Spec.PortConfig>;
export type ResourceRequirements = DeepPartial<Spec.ResourceRequirements>;
export type ServiceSpec = DeepPartial<Spec.ServiceSpec>;
export type TaskSpec = DeepPartial<Spec.TaskSpec>;

/** Digest and platforms of an image in a registry. */
export interface DistributionInspect {
  readonly Descriptor?: { readonly digest?: string };
  readonly Platforms?: readonly { readonly os?: string; readonly architecture?: string }[] | null;
}
