import type { ServiceSpec } from '../../core/service-spec.ts';
import { invalid } from './manager-error.ts';
import { checkReservedLabels } from './reserved-labels.ts';

/** Capabilities of Linux (`include/uapi/linux/capability.h`), and Docker's name for all of them. */
const CAPABILITIES: ReadonlySet<string> = new Set(
  `ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE
  DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE
  MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID
  SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO
  SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM`.split(/\s+/),
);

/** Docker's options for a network attachment (libnetwork `netlabel`). They cause a warning. */
const ENDPOINT_OPTIONS: readonly string[] = [
  'com.docker.network.endpoint.ifname',
  'com.docker.network.endpoint.sysctls',
];

/**
 * Refuses unknown labels of weft, capabilities and options of network attachments.
 *
 * @param stored - Current spec of the service. The names in that spec stay valid.
 * @throws {ManagerError} INVALID with the unknown name
 */
export function refuseUnknownNames(asked: ServiceSpec, stored?: ServiceSpec): void {
  const container = asked.TaskTemplate.ContainerSpec;
  const storedContainer = stored?.TaskTemplate.ContainerSpec;
  checkReservedLabels('service', asked.Labels, stored?.Labels);
  checkReservedLabels('container', container.Labels, storedContainer?.Labels);
  for (const list of ['CapabilityAdd', 'CapabilityDrop'] as const) {
    const field = `TaskTemplate.ContainerSpec.${list}`;
    checkCapabilities(field, container[list], storedContainer?.[list]);
  }
  const option = newDriverOptions(asked, stored).find((name) => !ENDPOINT_OPTIONS.includes(name));
  if (option === undefined) return;
  const field = asked.TaskTemplate.Networks?.length ? 'TaskTemplate.Networks' : 'Networks';
  throw invalid(
    `Invalid ${field}: DriverOpts[${JSON.stringify(option)}] is not an option of an attachment, expected driver options on the network itself`,
    field,
  );
}

/** Lists the options of network attachments that `asked` has and `stored` lacks. */
export function newDriverOptions(asked: ServiceSpec, stored: ServiceSpec | undefined): string[] {
  const kept = new Set(stored === undefined ? [] : driverOptionsOf(stored));
  return driverOptionsOf(asked).filter((name) => !kept.has(name));
}

function driverOptionsOf({ TaskTemplate, Networks = [] }: ServiceSpec): string[] {
  const attachments = TaskTemplate.Networks?.length ? TaskTemplate.Networks : Networks;
  return attachments.flatMap(({ DriverOpts = {} }) => Object.keys(DriverOpts));
}

function checkCapabilities(
  field: string,
  asked: readonly string[] = [],
  stored: readonly string[] = [],
): void {
  const bare = (name: string): string => name.toUpperCase().replace(/^CAP_/, '');
  const valid = new Set([...CAPABILITIES, ...stored.map(bare)]);
  const index = asked.findIndex((name) => !valid.has(bare(name)));
  if (index < 0) return;
  throw invalid(
    `Invalid ${field}[${index}]: expected ALL or a capability such as CAP_NET_RAW; ${JSON.stringify(asked[index])} was given`,
    field,
  );
}
