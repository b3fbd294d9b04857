// Labels that are meant to protect a route, but would leave it open.

import type { StateView } from '../../../manager/state/cluster-state.ts';
import { secretNamed } from '../../../manager/state/lookup.ts';
import { NAMESPACE_LABEL, scopedName } from '../../../protocol/docker/namespace.ts';
import type { ServiceSpec } from '../../../protocol/docker/service-spec.ts';
import { invalid } from '../../../protocol/http/manager-error.ts';
import { HTTP_OPTION, hasProtectedRoute } from '../../../protocol/options/http-routes.ts';

/** @throws {ManagerError} INVALID for a new label with a protected route or with a protective option */
export function checkMisplacedOptions(
  view: StateView,
  spec: ServiceSpec,
  before?: ServiceSpec,
): void {
  const { label } = HTTP_OPTION;
  const places = {
    Labels: [spec.Labels, before?.Labels],
    'TaskTemplate.ContainerSpec.Labels': [spec, before].map(
      (one) => one?.TaskTemplate.ContainerSpec.Labels,
    ),
  };
  for (const [field, [labels = {}, stored = {}]] of Object.entries(places)) {
    for (const [name, value] of Object.entries(labels)) {
      if (value === stored[name] || (field === 'Labels' && name === label)) continue;
      const place = `Invalid ${field}[${JSON.stringify(name)}]`;
      if (hasProtectedRoute(value)) {
        throw invalid(
          `${place}: it has a protected route, expected that in the service's label ${label}`,
          field,
        );
      }
      if (label in labels && isSplitOption(view, spec, value === '' ? name : `${name}=${value}`)) {
        throw invalid(
          `${place}: it is an option of a route, expected quotes around the whole label ${label}`,
          field,
        );
      }
    }
  }
}

/** YAML's brackets split a label at its commas, and so make a label of each option. */
function isSplitOption(view: StateView, { Labels = {} }: ServiceSpec, text: string): boolean {
  const [, secret] = /^auth=(.+)$/.exec(text) ?? [];
  if (secret === undefined) return text.startsWith('from=') && hasProtectedRoute(`*:1,${text}`);
  const names = [secret, scopedName(Labels[NAMESPACE_LABEL] ?? '', secret)];
  return names.some((name) => secretNamed(view, name) !== undefined);
}
