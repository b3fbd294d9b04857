// A manager of an older weft sends templates to the nodes unfilled once that manager leads. A
// cluster therefore never has both such a manager and such templates. A worker's version is
// irrelevant, because the leader renders.

import type { ServiceSpec } from '../../core/service-spec.ts';
import type { NodeDescription } from '../protocol/session-protocol.ts';
import { isTemplate } from '../spec/content-spec.ts';
import { preconditionFailed } from '../spec/manager-error.ts';
import { templatesOf } from '../spec/templates.ts';
import type { StateView } from '../state/cluster-state.ts';
import { managersOf } from './managers.ts';

/** Pattern of the actions that managers of every version expand: one field, or one label. */
const PLAIN_ACTION =
  /\{\{\s*(?:\.(?:Service\.(?:ID|Name|Labels\.\w+)|Node\.(?:ID|Hostname|Platform\.(?:Architecture|OS))|Task\.(?:ID|Name|Slot))|index\s+\.Service\.Labels\s+"[^"\\}]*")\s*\}\}/g;

/** Checks whether a service spec has templates that a manager of an older weft cannot expand. */
export function hasFullTemplates({ TaskTemplate }: ServiceSpec): boolean {
  return templatesOf(TaskTemplate.ContainerSpec).some((text) =>
    text.replace(PLAIN_ACTION, ' ').includes('{{'),
  );
}

/**
 * Checks that every manager can render templates.
 *
 * @throws {ManagerError} PRECONDITION if a manager runs an older weft
 */
export function requireRenderingManagers(view: StateView): void {
  const managers = managersOf(view);
  const older = managers.find(({ description }) => description.rendersTemplates !== true);
  // A single manager runs this code, even if its node has not reported since the upgrade.
  if (older === undefined || managers.length === 1) return;
  throw preconditionFailed(
    `Cannot use this template: manager ${older.description.hostname} runs an older weft, expected an upgrade of that manager first`,
  );
}

/**
 * Checks that a node which is about to become a manager can render the cluster's templates.
 *
 * @throws {ManagerError} PRECONDITION if the node runs an older weft and the cluster has templates
 */
export function requireRenderingNode(view: StateView, description: NodeDescription): void {
  if (description.rendersTemplates === true) return;
  const user =
    [...view.all('secrets'), ...view.all('configs')].find(({ spec }) => isTemplate(spec)) ??
    [...view.all('services')].find(({ spec }) => hasFullTemplates(spec));
  if (user === undefined) return;
  throw preconditionFailed(
    `Cannot make ${description.hostname} a manager: its older weft cannot render the template of ${user.spec.Name}, expected an upgrade of that node first`,
  );
}
