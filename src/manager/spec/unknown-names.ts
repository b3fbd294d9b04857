import type { ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { invalid } from '../../protocol/http/manager-error.ts';
import { checkReservedLabels, unusedLabelWarnings } from './reserved-labels.ts';

/** Linux capabilities (`include/uapi/linux/capability.h`), plus Docker's wildcard `ALL`. */
const CAPABILITIES: ReadonlySet<string> = new Set(
  `ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE
  DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE
  MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID
  SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO
  SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM`.split(/\s+/),
);

/**
 * Pattern of the options that belong to a network: weft's own, and `encrypted`. On an attachment,
 * such an option would give false safety. weft ignores all other options with a warning.
 */
const NETWORK_OPTION = /^(?:weft\.|encrypted$)/i;

/** Refuses unknown `weft.*` labels, capabilities and attachment options, unless `stored`. */
export function refuseUnknownNames(requested: ServiceSpec, stored?: ServiceSpec): void {
  const container = requested.TaskTemplate.ContainerSpec;
  const storedContainer = stored?.TaskTemplate.ContainerSpec;
  checkReservedLabels('service', requested.Labels, stored?.Labels);
  checkReservedLabels('container', container.Labels, storedContainer?.Labels);
  for (const list of ['CapabilityAdd', 'CapabilityDrop'] as const) {
    const field = `TaskTemplate.ContainerSpec.${list}`;
    checkCapabilities(field, container[list], storedContainer?.[list]);
  }
  const option = newDriverOptions(requested, stored).find((name) => NETWORK_OPTION.test(name));
  if (option === undefined) return;
  const field = requested.TaskTemplate.Networks?.length ? 'TaskTemplate.Networks' : 'Networks';
  throw invalid(
    `Invalid ${field}: DriverOpts[${JSON.stringify(option)}] is not an option of an attachment, expected driver options on the network itself`,
    field,
  );
}

/** Describes the new labels of a service and its containers that only look like settings of weft. */
export function serviceLabelWarnings(spec: ServiceSpec, stored?: ServiceSpec): string[] {
  const [container, storedContainer] = [spec, stored].map((one) => one?.TaskTemplate.ContainerSpec);
  return [
    ...unusedLabelWarnings('service', spec.Labels, stored?.Labels),
    ...unusedLabelWarnings('container', container?.Labels, storedContainer?.Labels),
  ];
}

/** Lists the driver options of network attachments that a request adds to the stored spec. */
export function newDriverOptions(
  requested: ServiceSpec,
  stored: ServiceSpec | undefined,
): string[] {
  const kept = new Set(stored === undefined ? [] : driverOptionsOf(stored));
  return driverOptionsOf(requested).filter((name) => !kept.has(name));
}

function driverOptionsOf({ TaskTemplate, Networks = [] }: ServiceSpec): string[] {
  const attachments = TaskTemplate.Networks?.length ? TaskTemplate.Networks : Networks;
  return attachments.flatMap(({ DriverOpts = {} }) => Object.keys(DriverOpts));
}

function checkCapabilities(
  field: string,
  requested: readonly string[] = [],
  stored: readonly string[] = [],
): void {
  const bare = (name: string): string => name.toUpperCase().replace(/^CAP_/, '');
  const valid = new Set([...CAPABILITIES, ...stored.map(bare)]);
  const index = requested.findIndex((name) => !valid.has(bare(name)));
  if (index < 0) return;
  throw invalid(
    `Invalid ${field}[${index}]: expected ALL or a capability such as CAP_NET_RAW; ${JSON.stringify(requested[index])} was given`,
    field,
  );
}
