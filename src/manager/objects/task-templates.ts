// The leader renders all templates, so a node receives only results. The cluster store holds no
// result, because a result may contain a secret. The same task record always gives the same result.

import { fromBytes, toBytes } from '../../core/go-template/byte-strings.ts';
import { stringFunction, type TemplateFunctions } from '../../core/go-template/functions.ts';
import { TemplateError } from '../../core/go-template/syntax.ts';
import type { ContainerSpec } from '../../protocol/docker/container-spec.ts';
import type { ContentKind } from '../../protocol/docker/docker-api.ts';
import { CONTENT_TABLES, isTemplate } from '../spec/content-spec.ts';
import { filesOf } from '../spec/task-files.ts';
import { explained, TemplateExpander } from '../spec/template-expander.ts';
import { expandContainer } from '../spec/templates.ts';
import type { StateView } from '../state/cluster-state.ts';
import { taskName } from '../state/lookup.ts';
import type { ContentRecord, NodeRecord, TaskRecord, TaskTemplates } from '../state/records.ts';

/** Returns the values of a node that templates can reference. */
export function templateNodeOf({ description }: NodeRecord): TaskTemplates['node'] {
  const { architecture, os } = description.platform;
  return { hostname: description.hostname, architecture, os };
}

/** Creates the renderer of a task's templates. A task without a slot number gets its node's ID. */
export function expanderOf(task: TaskRecord, node: NodeRecord): TemplateExpander {
  return new TemplateExpander({
    service: { id: task.serviceId, name: task.serviceName, labels: task.serviceLabels },
    node: { id: node.id, ...(task.templates?.node ?? templateNodeOf(node)) },
    task: { id: task.id, name: taskName(task), slot: String(task.slot || node.id) },
  });
}

/** Returns the secrets and configs of a task that are templates, each with its kind. */
export function templatedContents(
  view: StateView,
  { spec }: TaskRecord,
): Map<ContentRecord, ContentKind> {
  return new Map(
    filesOf(spec.ContainerSpec).flatMap(({ kind, contentId }) => {
      const record = view.find(CONTENT_TABLES[kind], contentId);
      return record !== undefined && isTemplate(record.spec) ? [[record, kind] as const] : [];
    }),
  );
}

/**
 * Renders all templates of a task, and returns its secrets and configs in base64, by ID.
 *
 * @throws {TemplateError} with Docker's message if a template fails
 */
export function renderTask(
  view: StateView,
  task: TaskRecord,
  expander: TemplateExpander,
): Map<string, string> {
  const functions = functionsOf(view, expandContainer(task.spec.ContainerSpec, expander));
  const render = ({ spec }: ContentRecord): string => {
    if (spec.Templating?.Name !== 'golang') throw new TemplateError('unrecognized template type');
    expander.budget.spend(spec.Data);
    return btoa(toBytes(expander.content(fromBytes(atob(spec.Data)), functions)));
  };
  return new Map(
    Array.from(templatedContents(view, task), ([record, kind]) => [
      record.id,
      explained(
        () => `failed to expand templated ${kind} ${record.id}`,
        () => render(record),
      ),
    ]),
  );
}

/**
 * Builds the functions `secret`, `config` and `env` (swarmkit `template/context.go`). A template
 * reads only the task's own secrets and configs, by their targets, and gets their stored data.
 */
function functionsOf(
  view: StateView,
  { Secrets = [], Configs = [], Env = [] }: ContainerSpec,
): TemplateFunctions {
  const ids = {
    secret: new Map(Secrets.map(({ File, SecretID }) => [File?.Name, SecretID])),
    config: new Map(Configs.map(({ File, ConfigID }) => [File?.Name, ConfigID])),
  };
  let hasReadSecret = false;
  const read = (kind: ContentKind, target: string): string => {
    const record = view.find(CONTENT_TABLES[kind], ids[kind].get(target) ?? '');
    if (record === undefined) {
      // A template can compute the target from a secret, and every API client sees the error.
      throw new TemplateError(`${kind} target${hasReadSecret ? '' : ` ${target}`} not found`);
    }
    hasReadSecret ||= kind === 'secret';
    return fromBytes(atob(record.spec.Data));
  };
  // As in Docker, the first of several variables with the same name wins.
  const variables = new Map(
    Env.toReversed().flatMap((line) => {
      const at = line.indexOf('=');
      return at < 0 ? [] : [[line.slice(0, at), line.slice(at + 1)] as const];
    }),
  );
  return {
    secret: stringFunction((target) => read('secret', target)),
    config: stringFunction((target) => read('config', target)),
    env: stringFunction((name) => variables.get(name) ?? ''),
  };
}
