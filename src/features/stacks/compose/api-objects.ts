/** Objects of a stack, which name networks, secrets and configs. See {@link bindReferences}. */

import type * as Container from '../../../protocol/docker/container-spec.ts';
import type {
  ContentSpec,
  Ipam,
  NetworkCreateRequest,
} from '../../../protocol/docker/docker-api.ts';
import type * as Spec from '../../../protocol/docker/service-spec.ts';

/** Type `T` with the properties `Fields` made required. */
type WithRequired<T, Fields extends keyof T> = T & Required<Pick<T, Fields>>;

/** Type `T` with the properties `Fields` made optional. */
type WithOptional<T, Fields extends keyof T> = Omit<T, Fields> & Partial<Pick<T, Fields>>;

/** Network that a stack creates. */
export interface NetworkRequest
  extends WithRequired<
    NetworkCreateRequest,
    'Driver' | 'EnableIPv6' | 'Internal' | 'Attachable' | 'Ingress' | 'Options' | 'Labels'
  > {
  readonly IPAM: WithRequired<Ipam, 'Driver' | 'Config'>;
}

/** Secret or config that a stack creates. */
export interface DataSpec extends Omit<ContentSpec, 'Data'> {
  readonly Data: Uint8Array;
}

/** Published port. Without `PublishedPort`, the manager chooses the port. */
export type Port = WithOptional<Spec.PortConfig, 'PublishedPort'>;

export type FileTarget = Required<Container.FileTarget>;

export interface SecretReference extends WithOptional<Container.SecretReference, 'SecretID'> {
  readonly File: FileTarget;
}

export interface ConfigReference extends WithOptional<Container.ConfigReference, 'ConfigID'> {
  readonly File: FileTarget;
}

/** Container spec that refers to secrets and configs by name. */
export interface ContainerSpec extends Omit<Container.ContainerSpec, 'Secrets' | 'Configs'> {
  readonly Secrets?: readonly SecretReference[];
  readonly Configs?: readonly ConfigReference[];
}

/** Task spec that refers to networks by name. */
export interface TaskSpec extends WithRequired<Omit<Spec.TaskSpec, 'ContainerSpec'>, 'Networks'> {
  readonly ContainerSpec: ContainerSpec;
}

/** Spec of a service in a stack, which refers to networks, secrets and configs by name. */
export interface ServiceSpec
  extends WithRequired<
    Omit<Spec.ServiceSpec, 'TaskTemplate' | 'EndpointSpec'>,
    'Name' | 'Labels' | 'Mode'
  > {
  readonly TaskTemplate: TaskSpec;
  readonly EndpointSpec: Omit<Spec.EndpointSpec, 'Ports'> & { readonly Ports: readonly Port[] };
}

/** IDs of networks, secrets and configs, keyed by name. */
export interface ReferenceIds {
  readonly networks: ReadonlyMap<string, string>;
  readonly secrets: ReadonlyMap<string, string>;
  readonly configs: ReadonlyMap<string, string>;
}

/** Returns a copy that refers to networks, secrets and configs by ID. Unknown names stay. */
export function bindReferences(spec: ServiceSpec, ids: ReferenceIds): ServiceSpec {
  const { TaskTemplate: template } = spec;
  const { Secrets: secrets, Configs: configs } = template.ContainerSpec;
  return {
    ...spec,
    TaskTemplate: {
      ...template,
      ContainerSpec: {
        ...template.ContainerSpec,
        ...(secrets === undefined
          ? {}
          : {
              Secrets: secrets.map((secret) => ({
                ...secret,
                SecretID: ids.secrets.get(secret.SecretName) ?? secret.SecretName,
              })),
            }),
        ...(configs === undefined
          ? {}
          : {
              Configs: configs.map((config) => ({
                ...config,
                ConfigID: ids.configs.get(config.ConfigName) ?? config.ConfigName,
              })),
            }),
      },
      Networks: template.Networks.map((network) => ({
        ...network,
        Target: ids.networks.get(network.Target) ?? network.Target,
      })),
    },
  };
}
