/** Converts the Compose keys that a service spec has no field for, such as `devices`, to labels. */

import {
  formatHostConfig,
  type HostConfig,
} from '../../../../protocol/options/host-config-labels.ts';
import {
  type Device,
  formatDevice,
  formatGpus,
  type GpuRequest,
  HostConfigError,
  parseDevice,
  parseGpus,
  parseSecurityOption,
  seccompFileOf,
  seccompOption,
} from '../../../../protocol/options/host-config-values.ts';
import { resolvePath } from '../file-path.ts';
import { pairs } from '../forms.ts';
import { present } from '../present.ts';
import type { Project } from '../project.ts';
import type { Section } from '../section.ts';
import { entryOf, textOf, toPlain } from '../tree.ts';

/** Compose keys that become host options. */
const KEYS = ['privileged', 'devices', 'gpus', 'shm_size', 'network_mode', 'security_opt'] as const;
/**
 * Values of `network_mode` that become a host option. `bridge` is the default of a single host, and
 * would only cut a service off from its stack.
 */
const NETWORK_MODES = ['host', 'none'] as const;

/** Warns about host options of a Compose service, and marks them as handled. */
export function ignoreHostConfig(
  service: Section,
  reason: string,
  keys: readonly (typeof KEYS)[number][] = KEYS,
): void {
  for (const key of keys) {
    const isUsed = key === 'network_mode' ? networkModeOf(service) !== undefined : service.has(key);
    if (isUsed) service.ignore(key, reason);
  }
}

/** Converts `shm_size`, which needs no cluster setting, and warns about the other host options. */
export function convertUnprivileged(service: Section): Record<string, string> {
  const reason = 'the cluster does not allow it, expected weft update --privileged-services on';
  ignoreHostConfig(
    service,
    reason,
    KEYS.filter((key) => key !== 'shm_size'),
  );
  return labelsOf(service, { shm_size: readShmSize(service) });
}

/** Returns the `network_mode` of a Compose service, if the mode is a host option. */
export function networkModeOf(service: Section): HostConfig['networkMode'] {
  return NETWORK_MODES.find((mode) => mode === textOf(entryOf(service.node, 'network_mode')));
}

/** Converts host options to container labels. Throws if a seccomp profile cannot be read. */
export async function convertHostConfig(
  service: Section,
  project: Project,
): Promise<Record<string, string>> {
  const networkMode = networkModeOf(service);
  if (networkMode !== undefined) service.skip('network_mode');
  return labelsOf(service, {
    privileged: present({ privileged: service.flag('privileged') }),
    devices: { devices: readDevices(service) },
    gpus: { gpus: readGpus(service) },
    shm_size: readShmSize(service),
    network_mode: present({ networkMode }),
    security_opt: { securityOpt: await readSecurityOptions(service, project) },
  });
}

/** Formats the options of each Compose key, and reports an invalid one at its key. */
function labelsOf(service: Section, configs: Record<string, HostConfig>): Record<string, string> {
  const labels = Object.entries(configs).flatMap(([key, config]) =>
    attempt(
      () => formatHostConfig(config),
      (message) => service.fail(key, message),
    ),
  );
  return Object.fromEntries(labels.flatMap(Object.entries));
}

function readShmSize(service: Section): HostConfig {
  return present({ shmSizeBytes: service.size('shm_size') });
}

/** Runs a conversion. Returns its result in a list, or reports its error and returns no item. */
function attempt<T>(convert: () => T, fail: (message: string) => void): T[] {
  try {
    return [convert()];
  } catch (error) {
    if (!(error instanceof HostConfigError)) throw error;
    fail(error.message);
    return [];
  }
}

function readDevices(service: Section): Device[] {
  return service.items('devices').flatMap((item, index) => {
    const field = (key: string) => textOf(entryOf(item, key));
    const long = {
      source: field('source') ?? '',
      ...present({ target: field('target'), permissions: field('permissions') }),
    };
    return attempt(
      () => parseDevice(textOf(item) ?? formatDevice(long)),
      (message) => service.failItem('devices', index, message),
    );
  });
}

/** Reads `gpus`. A request without a count or IDs asks for all GPUs (Compose specification). */
function readGpus(service: Section): GpuRequest[] {
  if (service.text('gpus') === 'all') return [{ count: 'all' }];
  return service.sections('gpus').flatMap((request) => {
    const deviceIds = request.texts('device_ids');
    const count = ['all', '-1'].includes(request.text('count') ?? '')
      ? 'all'
      : request.integer('count', 1);
    if (count !== undefined && deviceIds.length > 0) {
      request.fail('count', 'contradicts device_ids: expected one of them');
      return [];
    }
    request.skip('options');
    const options = entryOf(request.node, 'options');
    const read: GpuRequest = present({
      driver: request.text('driver'),
      count: deviceIds.length > 0 ? undefined : (count ?? 'all'),
      deviceIds,
      capabilities: request.texts('capabilities').filter((name) => name !== 'gpu'),
      options: options && (toPlain(pairs(options, [], () => {})) as Record<string, string>),
    });
    return attempt(
      () => parseGpus(formatGpus(read)),
      (message) => request.failWhole(message),
    );
  });
}

/** Reads `security_opt`. Replaces the path of a seccomp profile with the profile, as Docker does. */
async function readSecurityOptions(
  service: Section,
  { files, directory }: Project,
): Promise<string[]> {
  const options: string[] = [];
  for (const [index, item] of service.items('security_opt').entries()) {
    let text = textOf(item) ?? '';
    const file = seccompFileOf(text);
    if (file !== undefined) {
      const path = resolvePath(directory, file);
      const referrer = { place: item.place, path: [...service.path, 'security_opt', index] };
      text = seccompOption(files.text(await files.bytes(path, referrer), path));
    }
    const fail = (message: string) => service.failItem('security_opt', index, message);
    options.push(...attempt(() => parseSecurityOption(text), fail));
  }
  return options;
}
