import type { ContainerSpec, Mount } from '../../core/container-spec.ts';
import type { TaskSpec } from '../../core/service-spec.ts';
import type { ContainerAssignment } from '../protocol/session-protocol.ts';
import { parseSignal } from '../spec/signals.ts';
import { expandTemplate, type TemplateContext } from '../spec/templates.ts';
import type { TaskRecord } from '../state/records.ts';

/**
 * How the container of a task is made. Templates are expanded in the fields in which swarmkit does so
 * (`template/expand.go`); what a task of any runtime has stands in its own assignment.
 */
export function containerAssignment(
  task: TaskRecord,
  templates: TemplateContext,
): ContainerAssignment {
  const { spec, registryAuthId } = task;
  const container = spec.ContainerSpec;
  return {
    image: container.Image ?? '',
    labels: container.Labels ?? {},
    ...defined({
      registryAuthId,
      command: unlessEmpty(container.Command),
      args: unlessEmpty(container.Args),
      stopSignal: parseSignal(container.StopSignal ?? ''),
      healthCheck: container.HealthCheck,
      groups: unlessEmpty(container.Groups),
      tty: container.TTY,
      openStdin: container.OpenStdin,
      readOnly: container.ReadOnly,
      mounts: unlessEmpty(container.Mounts)?.map((mount) => expandMount(mount, templates)),
      hosts: unlessEmpty(container.Hosts),
      dns: dnsOf(container),
      init: container.Init,
      isolation: container.Isolation || undefined,
      oomScoreAdj: container.OomScoreAdj,
      sysctls: container.Sysctls,
      capabilityAdd: unlessEmpty(container.CapabilityAdd),
      capabilityDrop: unlessEmpty(container.CapabilityDrop),
      privileges: container.Privileges,
      logDriver: logDriverOf(spec),
      reservedMemoryBytes: spec.Resources?.Reservations?.MemoryBytes || undefined,
      swapBytes: spec.Resources?.SwapBytes,
      memorySwappiness: spec.Resources?.MemorySwappiness,
    }),
  };
}

function expandMount(mount: Mount, templates: TemplateContext): Mount {
  const expand = (text: string): string => expandTemplate(text, templates);
  const { Source, Target, VolumeOptions: volume } = mount;
  const driver = volume?.DriverConfig;
  const DriverConfig = driver && {
    ...driver,
    ...defined({ Options: mapValues(driver.Options, expand) }),
  };
  const VolumeOptions = volume && {
    ...volume,
    ...defined({ Labels: mapValues(volume.Labels, expand), DriverConfig }),
  };
  return {
    ...mount,
    ...defined({
      Source: Source === undefined ? undefined : expand(Source),
      Target: Target === undefined ? undefined : expand(Target),
      VolumeOptions,
    }),
  };
}

/** Undefined if nothing is said: the engine decides then. */
function dnsOf({ DNSConfig }: ContainerSpec): ContainerAssignment['dns'] | undefined {
  const { Nameservers = [], Search = [], Options = [] } = DNSConfig ?? {};
  if (Nameservers.length + Search.length + Options.length === 0) return undefined;
  return { nameservers: Nameservers, search: Search, options: Options };
}

function logDriverOf({ LogDriver }: TaskSpec): ContainerAssignment['logDriver'] | undefined {
  const { Name: name = '', Options: options = {} } = LogDriver ?? {};
  return name === '' ? undefined : { name, options };
}

/** `fields` without those that are undefined. */
function defined<T extends object>(fields: T): { [K in keyof T]?: Exclude<T[K], undefined> } {
  const kept = Object.entries(fields).filter(([, value]) => value !== undefined);
  return Object.fromEntries(kept) as { [K in keyof T]?: Exclude<T[K], undefined> };
}

function mapValues(
  texts: Readonly<Record<string, string>> | undefined,
  map: (text: string) => string,
): Record<string, string> | undefined {
  if (texts === undefined) return undefined;
  return Object.fromEntries(Object.entries(texts).map(([name, text]) => [name, map(text)]));
}

function unlessEmpty<T>(items: readonly T[] | undefined): readonly T[] | undefined {
  return items === undefined || items.length === 0 ? undefined : items;
}
