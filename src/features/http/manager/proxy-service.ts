// The HTTP proxy as an ordinary service with two configs and a secret.

import { deleteNetwork, userOf } from '../../../manager/objects/networks.ts';
import {
  createService,
  deleteService,
  type ServiceContext,
  updateService,
} from '../../../manager/objects/services.ts';
import { httpNetworkOf } from '../../../manager/state/lookup.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import type { PortConfig, ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { invalid, ManagerError } from '../../../protocol/http/manager-error.ts';
import { PROXY_PORTS } from '../../../protocol/http-protocol.ts';
import type { HttpSettings } from '../../../protocol/messages/http-messages.ts';
import { ADDRESS_LABEL } from '../../../protocol/options/floating-addresses.ts';
import {
  HTTP_PROXY_IMAGE,
  HTTP_PROXY_NAME,
  PROXY_OPTIONS,
} from '../../../protocol/options/http-routes.ts';
import { PUBLISH_LABEL } from '../../../protocol/options/port-restrictions.ts';
import { NO_SETTING } from '../../../protocol/options/proxy-setting.ts';
import { mapSettings } from '../../../protocol/options/proxy-settings.ts';
import { RUNTIME_LABEL, runtimeOf } from '../../../protocol/options/runtimes.ts';
import { POLICIES } from '../../../protocol/options/service-policies.ts';
import { PROXY_COMMAND } from './config/proxy-config.ts';
import { claimFiles, deleteFiles } from './proxy-files.ts';
import { httpProxyOf } from './proxy-lookup.ts';

/** ID of the user and group `nobody`. */
const PROXY_USER = '65534:65534';

const NEW_PROXY: ServiceSpec = {
  Name: HTTP_PROXY_NAME,
  Labels: { [POLICIES.prefer.label]: 'same-node' },
  TaskTemplate: {
    // HAProxy finishes its requests on SIGUSR1.
    ContainerSpec: { User: PROXY_USER, StopSignal: 'SIGUSR1' },
  },
  Mode: { Global: {} },
  UpdateConfig: { Parallelism: 1, Order: 'start-first', FailureAction: 'rollback' },
  RollbackConfig: { Parallelism: 1, Order: 'start-first' },
  EndpointSpec: { Mode: 'vip', Ports: [port(80, PROXY_PORTS.http), port(443, PROXY_PORTS.https)] },
};

function port(PublishedPort: number, TargetPort: number): PortConfig {
  return { Protocol: 'tcp', PublishedPort, TargetPort, PublishMode: 'ingress' };
}

/** Applies the given settings to the proxy's spec. Everything else stays. */
export function proxySpec(before: ServiceSpec | undefined, settings: HttpSettings): ServiceSpec {
  const spec = before ?? NEW_PROXY;
  const Labels = proxyLabels(spec, settings);
  const { Image: known, ...container } = spec.TaskTemplate.ContainerSpec;
  const isProcess = runtimeOf(Labels) === 'process';
  if (isProcess && settings.Image !== undefined) {
    throw invalid(
      'Cannot use an image for the runtime process: expected --runtime docker',
      'Image',
    );
  }
  const image = isProcess ? {} : { Image: settings.Image ?? (known || HTTP_PROXY_IMAGE) };
  const { Constraints } = settings;
  const TaskTemplate = {
    ...spec.TaskTemplate,
    ContainerSpec: { ...container, ...image, Command: PROXY_COMMAND },
    ...(Constraints && { Placement: { ...spec.TaskTemplate.Placement, Constraints } }),
  };
  return { ...spec, Labels, TaskTemplate };
}

function proxyLabels(spec: ServiceSpec, settings: HttpSettings): Record<string, string> {
  const { Email, AcmeDirectory, AcmeCA, Runtime, Addresses, From } = settings;
  const isAcme = settings.Acme ?? ((Email ?? AcmeDirectory) === undefined ? undefined : true);
  const restricted = (spec.EndpointSpec?.Ports ?? []).map(({ PublishedPort }) =>
    [PublishedPort, ...(From ?? []).map((clients) => `from=${clients}`)].join(','),
  );
  const given = Object.entries({
    [PROXY_OPTIONS.proxy.label]: isAcme === undefined ? undefined : isAcme ? 'acme' : 'no-acme',
    [PROXY_OPTIONS.email.label]: Email,
    [PROXY_OPTIONS.directory.label]: AcmeDirectory,
    [PROXY_OPTIONS.ca.label]: AcmeCA,
    [RUNTIME_LABEL]: Runtime,
    [ADDRESS_LABEL]: Addresses?.join(','),
    [PUBLISH_LABEL]:
      From && (From.length === 0 ? spec.Labels?.[PUBLISH_LABEL] && '' : restricted.join(' ')),
  });
  const labels = { ...spec.Labels };
  // The roots of one directory would make the connection to another fail.
  const directory = labels[PROXY_OPTIONS.directory.label];
  if ((AcmeDirectory ?? directory) !== directory) delete labels[PROXY_OPTIONS.ca.label];
  for (const [name, value] of given) if (value !== undefined) labels[name] = value;
  mapSettings(({ label }, field) => {
    const value = settings[field];
    if (value === NO_SETTING) delete labels[label];
    else if (value !== undefined) labels[label] = value;
  });
  const hasChoice =
    labels[PROXY_OPTIONS.proxy.label] === 'no-acme' || PROXY_OPTIONS.email.label in labels;
  if (hasChoice) return labels;
  throw invalid(
    'Cannot order certificates without a contact: expected --email or --no-acme',
    'Email',
  );
}

/**
 * Creates the proxy or changes it, and gives it this version's configuration.
 *
 * @param fallback - Certificate and key for clients that name no host, unless the proxy has one.
 */
export function enableProxy(
  draft: Draft,
  settings: HttpSettings,
  fallback: string,
  context: ServiceContext,
): ServiceRecord {
  const before = httpProxyOf(draft);
  const spec = proxySpec(before?.spec, settings);
  const { ContainerSpec } = spec.TaskTemplate;
  const files = claimFiles(draft, spec, fallback, context);
  const TaskTemplate = { ...spec.TaskTemplate, ContainerSpec: { ...ContainerSpec, ...files } };
  try {
    if (before === undefined) return createService(draft, { ...spec, TaskTemplate }, context);
    return updateService(draft, before, { ...spec, TaskTemplate }, context);
  } catch (error) {
    throw namingSetting(error);
  }
}

/** Turns the refusal of a label into that of the setting from which the label comes. */
function namingSetting(error: unknown): unknown {
  if (!(error instanceof ManagerError && 'field' in error.detail)) return error;
  const settings = {
    [`Labels["${ADDRESS_LABEL}"]`]: 'Addresses',
    [`Labels["${PUBLISH_LABEL}"]`]: 'From',
  };
  const { field = '' } = error.detail;
  const setting = settings[field];
  if (setting === undefined) return error;
  const reason = error.message.replace(`Invalid ${field}: `, '');
  return invalid(`Invalid ${setting}: ${reason}`, setting, error);
}

/** Removes the proxy and its files. Routes and certificates stay. */
export function disableProxy(draft: Draft, nowMs: number): void {
  const proxy = httpProxyOf(draft);
  if (proxy !== undefined) deleteService(draft, proxy, nowMs);
  deleteFiles(draft);
  const network = httpNetworkOf(draft);
  if (network !== undefined && userOf(draft, network) === undefined) deleteNetwork(draft, network);
}
