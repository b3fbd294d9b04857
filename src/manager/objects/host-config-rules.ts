import { isIngressPort, type ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { invalid, type ManagerError } from '../../protocol/http/manager-error.ts';
import { PRIVILEGED_SERVICES_LABEL } from '../../protocol/options/cluster-labels.ts';
import {
  HOST_CONFIG_LABELS,
  HOST_OPTIONS,
  type HostConfig,
  isPrivilegedOption,
  parseHostConfig,
} from '../../protocol/options/host-config-labels.ts';
import { HostConfigError } from '../../protocol/options/host-config-values.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { overlaysOf, predefinedNetworksOf } from '../spec/predefined-networks.ts';
import { needsNewTasks } from '../spec/service-rules.ts';
import { clusterOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord } from '../state/records.ts';
import { requireManagerFeature } from './node-features.ts';

const LABELS = 'TaskTemplate.ContainerSpec.Labels';
const NETWORKS = 'TaskTemplate.Networks';

type Grant = Pick<ServiceRecord, 'hasHostOptions'>;
type Stored = Partial<Pick<ServiceRecord, 'spec' | 'hasHostOptions'>>;

/**
 * Checks the host options of a service, and its use of the networks `host` and `bridge`. The
 * cluster setting is checked only if the service's tasks change. A service therefore keeps its
 * options and can be scaled after the setting is turned off.
 *
 * @param stored - Current record of the service. Has no spec if the service is new.
 * @returns the mark that lets the service's labels take effect, if the service has host options
 * @throws {ManagerError} INVALID if an option is invalid or not allowed, PRECONDITION if a manager
 *   would ignore an option
 */
export function admitHostOptions(view: StateView, spec: ServiceSpec, stored: Stored): Grant {
  const isAllowed = clusterOf(view).labels?.[PRIVILEGED_SERVICES_LABEL] === 'on';
  const changesTasks = stored.spec === undefined || needsNewTasks({ spec: stored.spec }, { spec });
  const isProcess = runtimeOf(spec.Labels) === 'process';
  const isInert = hasPlainLabels(spec, stored) && !(isAllowed && changesTasks && !isProcess);
  const config = isInert ? {} : parseLabels(spec);
  const labelOf = (key: string): string => HOST_OPTIONS[key as keyof HostConfig].label;
  const [label] = Object.keys(config).map(labelOf);
  const [privileged] = Object.keys(config).filter(isPrivilegedOption).map(labelOf);
  if (label !== undefined && isProcess) {
    throw refusal(label, 'only containers have host options, and this service runs processes');
  }
  if (privileged !== undefined && changesTasks && !isAllowed) {
    throw refusal(
      privileged,
      'this cluster does not allow host options; allow them with "weft update --privileged-services on"',
    );
  }
  checkNetworks(spec, config);
  const usesOptions = label !== undefined || predefinedNetworksOf(spec.TaskTemplate).length > 0;
  if (usesOptions && changesTasks) {
    requireManagerFeature(view, 'host-options', 'run this service');
  }
  return label === undefined ? {} : { hasHostOptions: true };
}

/**
 * Checks whether a spec only keeps labels that an older version stored as plain labels. An upgrade
 * must not give such labels an effect. An empty label counts as absent.
 */
function hasPlainLabels(spec: ServiceSpec, stored: Stored): boolean {
  if (stored.spec === undefined || stored.hasHostOptions === true) return false;
  const before = stored.spec.TaskTemplate.ContainerSpec.Labels ?? {};
  const after = spec.TaskTemplate.ContainerSpec.Labels ?? {};
  return HOST_CONFIG_LABELS.every((name) => !after[name] || after[name] === before[name]);
}

function parseLabels({ TaskTemplate }: ServiceSpec): HostConfig {
  try {
    return parseHostConfig(TaskTemplate.ContainerSpec.Labels);
  } catch (error) {
    if (!(error instanceof HostConfigError)) throw error;
    throw refusal(error.label, error.message, error);
  }
}

function refusal(label: string | undefined, reason: string, cause?: Error): ManagerError {
  return invalid(`Invalid ${LABELS}["${label}"]: ${reason}`, LABELS, cause);
}

/** Refuses the combinations of networks and ports with which no container can start. */
function checkNetworks(spec: ServiceSpec, { networkMode }: HostConfig): void {
  const networks = predefinedNetworksOf(spec.TaskTemplate).map(({ name }) => name);
  const [mode, other] = new Set([...networks, ...(networkMode ? [networkMode] : [])]);
  if (mode === undefined) return;
  const refuse = (field: string, reason: string): ManagerError =>
    invalid(`Invalid ${field}: ${reason}`, field);
  if (runtimeOf(spec.Labels) === 'process') {
    throw refuse(
      NETWORKS,
      `only containers can use the network ${mode}, expected an overlay network`,
    );
  }
  if (other !== undefined || (mode !== 'bridge' && overlaysOf(spec).length > 0)) {
    const alone = mode === 'bridge' ? other : mode;
    throw refuse(NETWORKS, `a container on the network ${alone} cannot join any other network`);
  }
  const ports = spec.EndpointSpec?.Ports ?? [];
  if (mode === 'none' && ports.length > 0) {
    throw refuse('EndpointSpec.Ports', 'a container without a network cannot publish ports');
  }
  if (mode === 'host' && ports.some(isIngressPort)) {
    throw refuse(
      'EndpointSpec.Ports',
      'a container on the network host listens on the ports of its host, expected no published port, or mode=host',
    );
  }
}
