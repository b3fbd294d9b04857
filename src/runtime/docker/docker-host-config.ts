import type {
  DeviceMapping,
  DeviceRequest,
  HostConfigRequest,
} from '../../io/docker/run-objects.ts';
import type { HostConfig } from '../../protocol/options/host-config-labels.ts';
import {
  type Device,
  type GpuRequest,
  isCdiName,
} from '../../protocol/options/host-config-values.ts';

/** Security option that Docker's client turns into empty lists of protected paths. */
const UNCONFINED_PATHS = 'systempaths=unconfined';

/**
 * Adds a service's host options to the engine's `HostConfig`, as `docker run` does (docker/cli
 * `cli/command/container/opts.go`). A host option overrides the same setting of the service spec.
 */
export function withHostOptions(
  base: HostConfigRequest,
  options: HostConfig = {},
): HostConfigRequest {
  const {
    privileged,
    shmSizeBytes,
    devices = [],
    gpus = [],
    securityOpt = [],
    ulimits = [],
  } = options;
  const paths = devices.filter(({ source }) => !isCdiName(source));
  const cdiNames = devices.map(({ source }) => source).filter(isCdiName);
  const requests = [
    ...(cdiNames.length === 0 ? [] : [{ Driver: 'cdi', DeviceIDs: cdiNames }]),
    ...gpus.map(gpuRequest),
  ];
  // The engine uses the last of several security options with the same name.
  const security = [
    ...(base.SecurityOpt ?? []),
    ...securityOpt.filter((one) => one !== UNCONFINED_PATHS),
  ];
  const limits = new Map([...(base.Ulimits ?? []), ...ulimits].map((one) => [one.Name, one]));
  return {
    ...base,
    ...(privileged === true ? { Privileged: true } : {}),
    ...(shmSizeBytes === undefined ? {} : { ShmSize: shmSizeBytes }),
    ...(paths.length === 0 ? {} : { Devices: paths.map(deviceMapping) }),
    ...(requests.length === 0 ? {} : { DeviceRequests: requests }),
    ...(security.length === 0 ? {} : { SecurityOpt: security }),
    ...(securityOpt.includes(UNCONFINED_PATHS) ? { MaskedPaths: [], ReadonlyPaths: [] } : {}),
    ...(ulimits.length === 0 ? {} : { Ulimits: [...limits.values()] }),
  };
}

function deviceMapping({ source, target = source, permissions = 'rwm' }: Device): DeviceMapping {
  return { PathOnHost: source, PathInContainer: target, CgroupPermissions: permissions };
}

function gpuRequest(request: GpuRequest): DeviceRequest {
  const { driver = '', count = 1, deviceIds, capabilities = [], options = {} } = request;
  return {
    Driver: driver,
    ...(deviceIds === undefined
      ? { Count: count === 'all' ? -1 : count }
      : { DeviceIDs: deviceIds }),
    Capabilities: [[...new Set([...capabilities, 'gpu'])]],
    Options: options,
  };
}
