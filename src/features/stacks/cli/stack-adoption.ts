/**
 * Adapts a stack's plan to objects that another client or an older weft stored. These clients spell
 * some settings differently, and a manager replaces the tasks after any change of spelling.
 */

import { isSameSpec } from '../../../cli/common/same-spec.ts';
import type { FileTarget } from '../../../protocol/docker/container-spec.ts';
import type { ContainerSpec, DataSpec, ServiceSpec } from '../compose/api-objects.ts';
import { comparePorts } from '../compose/convert/convert-ports.ts';
import { present } from '../compose/present.ts';
import { compareTexts, type Problem } from '../compose/stack-error.ts';
import type { StackPlan } from '../compose/stack-plan.ts';
import { mountsOf } from './normal-mounts.ts';
import { withOlderDefaults } from './release-0.1.0-stacks.ts';
import { existingIds, type ObjectIds } from './stack-changes.ts';
import type { Found } from './stack-checks.ts';

/** Plan that keeps the equivalent settings of existing objects. */
export interface Adoption {
  readonly plan: StackPlan;
  /** Warnings about stored settings that stay although they differ from the Compose files. */
  readonly warnings: readonly Problem[];
}

const NO_TEMPLATE =
  'it exists without a template driver, which cannot change: expected another name';

/** Replaces each planned setting with the stored one, if both have the same effect. */
export function adoptExisting(plan: StackPlan, found: Found): Adoption {
  const ids = existingIds(found);
  const warnings: Problem[] = [];
  const services = plan.services.map((service) => {
    const { Name } = service.spec;
    const stored = found.services.get(Name)?.Spec as ServiceSpec | undefined;
    if (stored?.TaskTemplate?.ContainerSpec === undefined) return service;
    const spec = withStoredEquivalents(service.spec, stored, ids);
    const older = withOlderDefaults(spec, stored, ids);
    for (const { field, message } of older?.kept ?? []) {
      const place = plan.locate('service', Name, `TaskTemplate.ContainerSpec.${field}`);
      warnings.push({ ...place, message });
    }
    return { ...service, spec: older?.spec ?? spec };
  });
  const contents = (kind: 'secret' | 'config'): DataSpec[] =>
    plan[`${kind}s`].map((spec) => {
      const { Templating, ...plain } = spec;
      const stored = found[`${kind}s`].get(spec.Name)?.Spec;
      if (Templating === undefined || stored === undefined || stored.Templating?.Name) return spec;
      const message = `is not honoured: ${NO_TEMPLATE}`;
      warnings.push({ ...plan.locate(kind, spec.Name, 'Templating'), message });
      return plain;
    });
  const adopted = { ...plan, services, secrets: contents('secret'), configs: contents('config') };
  return { plan: adopted, warnings };
}

/** Prefers the stored list if it is equivalent. `meaning` reduces a list to what affects a task. */
function prefer<T>(
  planned: readonly T[] = [],
  stored: readonly T[] | undefined,
  meaning: (items: readonly T[]) => unknown,
): readonly T[] {
  return stored && isSameSpec(meaning(planned), meaning(stored)) ? stored : planned;
}

function sortedBy<T>(key: (item: T) => string): (items: readonly T[]) => T[] {
  return (items) => items.toSorted((a, b) => compareTexts(key(a), key(b)));
}

const unique = (items: readonly string[]): string[] => [...new Set(items)];
const asSet = (items: readonly string[]): string[] => unique(items).sort();

function withStoredEquivalents(
  spec: ServiceSpec,
  stored: ServiceSpec,
  ids: ObjectIds,
): ServiceSpec {
  const { TaskTemplate: template, EndpointSpec: endpoint } = spec;
  const Networks = template.Networks.map((network) => {
    const id = ids.networks.get(network.Target);
    const before = stored.TaskTemplate.Networks?.find(({ Target }) => Target === id);
    return { ...network, ...present({ Aliases: prefer(network.Aliases, before?.Aliases, asSet) }) };
  });
  const ContainerSpec = containerSpelling(
    template.ContainerSpec,
    stored.TaskTemplate.ContainerSpec,
  );
  const Ports = prefer(endpoint.Ports, stored.EndpointSpec?.Ports, (ports) =>
    ports.toSorted(comparePorts),
  );
  return {
    ...spec,
    TaskTemplate: { ...template, ContainerSpec, Networks },
    EndpointSpec: { ...endpoint, Ports },
  };
}

function containerSpelling(planned: ContainerSpec, stored: ContainerSpec): ContainerSpec {
  const { DNSConfig: dns } = planned;
  const hasSameCapabilities = isSameSpec(capabilitiesOf(planned), capabilitiesOf(stored));
  const { CapabilityAdd, CapabilityDrop } = hasSameCapabilities ? stored : planned;
  const { CapabilityAdd: _add, CapabilityDrop: _drop, ...rest } = planned;
  // Only the order of the addresses of one name matters.
  const byName = sortedBy((line: string) => line.slice(line.indexOf(' ')));
  return {
    ...rest,
    ...present({
      CapabilityAdd,
      CapabilityDrop,
      Env: prefer(
        planned.Env,
        stored.Env,
        sortedBy((line) => line.split('=')[0] ?? ''),
      ),
      Mounts: prefer(planned.Mounts, stored.Mounts, mountsOf),
      Hosts: prefer(planned.Hosts, stored.Hosts, (lines) => byName(unique(lines))),
      Ulimits: prefer(
        planned.Ulimits,
        stored.Ulimits,
        sortedBy(({ Name }) => Name),
      ),
      Secrets: prefer(planned.Secrets, stored.Secrets, filesOf),
      Configs: prefer(planned.Configs, stored.Configs, filesOf),
      DNSConfig: dns && {
        ...dns,
        ...present({
          Nameservers: prefer(dns.Nameservers, stored.DNSConfig?.Nameservers, unique),
          Search: prefer(dns.Search, stored.DNSConfig?.Search, unique),
        }),
      },
    }),
  };
}

/**
 * Returns the capabilities that take effect. `ALL` covers the rest of its list, and adding wins
 * over dropping (docker/cli `opts.EffectiveCapAddCapDrop`).
 */
function capabilitiesOf({ CapabilityAdd = [], CapabilityDrop = [] }: ContainerSpec): string[][] {
  const reduced = (names: readonly string[]) => (names.includes('ALL') ? ['ALL'] : asSet(names));
  const added = reduced(CapabilityAdd);
  return [added, reduced(CapabilityDrop).filter((name) => !added.includes(name))];
}

/** Returns references to secrets or configs without their IDs, sorted by the name of the file. */
function filesOf(references: readonly { readonly File?: FileTarget }[]): unknown[] {
  return references
    .toSorted((a, b) => compareTexts(a.File?.Name ?? '', b.File?.Name ?? ''))
    .map((reference) => ({ ...reference, SecretID: undefined, ConfigID: undefined }));
}
