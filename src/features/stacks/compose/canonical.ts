import { shellWords } from '../../../protocol/docker/command-words.ts';
import {
  applyForms,
  type Form,
  type FormReport,
  type Forms,
  labels,
  listOfOne,
  pairs,
} from './forms.ts';
import { extraHosts, ports, volumes } from './list-forms.ts';
import { type Problem, StackError } from './stack-error.ts';
import {
  list,
  type MapNode,
  map,
  mapEntries,
  mapOf,
  scalar,
  type TreeNode,
  type TreePath,
  textOf,
  withEntry,
} from './tree.ts';

/**
 * Expands every short syntax in a Compose file to its long syntax (compose-go `transform`). Later
 * steps then handle only the long syntax.
 *
 * @param root - Parsed Compose file that passed schema validation.
 * @param warn - Receives a warning for each ignored part of a short syntax.
 * @throws {StackError} if a short syntax is invalid; the error lists every such value
 */
export function canonical(root: MapNode, warn: (problem: Problem) => void): MapNode {
  const problems: Problem[] = [];
  const report: FormReport = (problem, severity) =>
    severity === 'warning' ? warn(problem) : problems.push(problem);
  let result = mapEntries(root, 'services', (service, name) =>
    applyForms(service, SERVICE_FORMS, ['services', name], report),
  );
  for (const kind of ['networks', 'volumes', 'secrets', 'configs']) {
    result = mapEntries(result, kind, (resource, name) =>
      externalForm(
        applyForms(resource, RESOURCE_FORMS, [kind, name], report),
        [kind, name],
        report,
      ),
    );
  }
  if (problems.length > 0) throw new StackError(problems);
  return result;
}

/** Splits a command string into a list of words. */
const words: Form = (node, path, report) => {
  const text = textOf(node);
  if (text === undefined) return node;
  const found = shellWords(text);
  if (found === undefined) {
    report({ place: node.place, path, message: 'expected every quote to be closed' });
  }
  return list(
    (found ?? []).map((word) => scalar(word, node.place)),
    node.place,
  );
};

/** Expands a health check's `test` string to `[CMD-SHELL, string]`. */
const healthTest: Form = (node) => {
  const text = textOf(node);
  if (text === undefined) return node;
  return list([scalar('CMD-SHELL', node.place), scalar(text, node.place)], node.place);
};

/** Converts a Compose list of names, `[a, b]`, to the mapping `{a: null, b: null}`. */
const names: Form = (node) =>
  node.kind === 'list'
    ? map(
        node.items.map((item) => [textOf(item) ?? '', scalar(null, item.place)]),
        node.place,
      )
    : node;

const dependencies: Form = (node) => {
  const started = (place: TreeNode['place']) =>
    map(
      [
        ['condition', scalar('service_started', place)],
        ['required', scalar(true, place)],
      ],
      place,
    );
  if (node.kind === 'list') {
    return map(
      node.items.map((item) => [textOf(item) ?? '', started(item.place)]),
      node.place,
    );
  }
  if (node.kind !== 'map') return node;
  const entries = [...node.entries].map(([name, value]) => {
    const defaults = started(value.place).entries;
    return value.kind === 'map'
      ? ([name, { ...value, entries: new Map([...defaults, ...value.entries]) }] as const)
      : ([name, value] as const);
  });
  return map(entries, node.place);
};

/**
 * Returns a function that expands each short item of a Compose list to a mapping, as in `a` to
 * `{source: a}`. The function also adds default fields.
 */
function itemsAs(key: string, rest: readonly (readonly [string, boolean])[] = []): Form {
  return (node) => {
    if (node.kind !== 'list') return node;
    const items = node.items.map((item) => {
      const defaults = rest.map(([name, value]) => [name, scalar(value, item.place)] as const);
      if (item.kind === 'map') return { ...item, entries: new Map([...defaults, ...item.entries]) };
      return map([...defaults, [key, item]], item.place);
    });
    return { ...list(items, node.place) };
  };
}

const envFiles: Form = (node, path, report) =>
  itemsAs('path', [['required', true]])(listOfOne(node, path, report), path, report);

function shortAs(key: string): Form {
  return (node) => (textOf(node) === undefined ? node : map([[key, node]], node.place));
}

const SERVICE_FORMS: Forms = [
  ['annotations', labels],
  ['build', shortAs('context')],
  ['build.additional_contexts', pairs],
  ['build.args', pairs],
  ['build.labels', labels],
  ['build.secrets', itemsAs('source')],
  ['command', words],
  ['configs', itemsAs('source')],
  ['depends_on', dependencies],
  ['deploy.labels', labels],
  ['dns', listOfOne],
  ['dns_search', listOfOne],
  ['entrypoint', words],
  ['env_file', envFiles],
  ['environment', pairs],
  ['extends', shortAs('service')],
  ['extra_hosts', extraHosts],
  ['healthcheck.test', healthTest],
  ['label_file', listOfOne],
  ['labels', labels],
  ['models', names],
  ['networks', names],
  ['ports', ports],
  ['secrets', itemsAs('source')],
  ['sysctls', pairs],
  ['tmpfs', listOfOne],
  ['volumes', volumes],
];

const RESOURCE_FORMS: Forms = [['labels', labels]];

/** Rewrites the deprecated `external: {name: x}` as `external: true` and `name: x`. */
function externalForm(
  node: TreeNode,
  path: TreePath,
  report: (problem: Problem) => void,
): TreeNode {
  const external = mapOf(node, 'external');
  if (node.kind !== 'map' || external === undefined) return node;
  const result = withEntry(node, 'external', scalar(true, external.place));
  const name = external.entries.get('name');
  const ownName = textOf(node.entries.get('name'));
  if (name === undefined || textOf(name) === ownName) return result;
  if (ownName !== undefined) {
    const message = `name ${ownName} and external.name ${textOf(name)} differ: expected only name`;
    report({ place: external.place, path: [...path, 'external'], message });
  }
  return withEntry(result, 'name', name);
}
