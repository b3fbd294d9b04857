// The surface of a program is a set of lines. Each line names one thing that a script can rely on:
//
//     flag weft service create -p --publish <value>
//     field GET /nodes [].Spec.Role string
//     metric weft_tasks gauge state
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Json } from '../../src/core/store.ts';
import { mergePatch } from '../../src/io/api-document.ts';
import type { Answer } from '../support/manager/manager-lab.ts';

type Body = Answer['body'];

/** Function that runs the command line and returns its standard output. */
export type Run = (...args: string[]) => Promise<string>;

/** Pattern of a flag in a help text: short name, long name, the value's bracket and the rest. */
const FLAG = /^ {2}(?:(-\w), | {4})?(--[\w-]+)(?: ([<[]))?(.*)$/gm;

type Fixtures = 'surfaces' | 'scripts';

export function fixtureOf(release: string, kind: Fixtures = 'surfaces'): string {
  return fileURLToPath(new URL(`../fixtures/${kind}/${release}.txt`, import.meta.url));
}

export function recordedSurface(release: string, kind?: Fixtures): string[] {
  return readFileSync(fixtureOf(release, kind), 'utf8').trimEnd().split('\n');
}

/** Lists the commands and flags of all help texts, with the flags' literal defaults. */
export async function commandSurface(run: Run, path: readonly string[] = []): Promise<string[]> {
  const wrapped = await run(...path, '--help');
  const help = wrapped.replaceAll(/\n {8,}/g, ' ');
  const name = ['weft', ...path].join(' ');
  const lines = [`command ${name}`];
  for (const [, short, long, bracket, rest = ''] of help.matchAll(FLAG)) {
    lines.push(`flag ${name} ${long}${bracket === '<' ? ' VALUE' : ''}`);
    if (short !== undefined) lines.push(`flag ${name} ${long} ${short}`);
    const [, value] = /default: ("[^"]*")/.exec(rest) ?? [];
    const isFixed = value !== undefined && long !== '--hostname';
    if (isFixed) lines.push(`flag ${name} ${long} default ${value}`);
  }
  const [, commands = ''] = help.split(/^Commands:$/m);
  for (const [, command = ''] of (commands.split('\n\n')[0] ?? '').matchAll(/^ {2}([\w-]+)/gm)) {
    lines.push(...(await commandSurface(run, [...path, command])));
  }
  if (name !== 'weft agent' || !help.includes('--check')) return lines;
  const settings = await run('agent', '--check', '--config', 'none');
  return [
    ...lines,
    ...[...settings.matchAll(/^(?:# )?([\w-]+)/gm)].map(([, key]) => `setting ${key}`),
  ];
}

/** Lists the routes of a package's API document, with their parameters, statuses and fields. */
export function routeSurface(root: string): string[] {
  const read = (name: string): Json => JSON.parse(readFileSync(join(root, 'api', name), 'utf8'));
  const document: Body = mergePatch(read('docker-engine.json'), read('weft.json'));
  const resolve = (node: Body): Body =>
    node?.$ref
      ?.split('/')
      .slice(1)
      .reduce((at: Body, key: string) => at[key], document) ?? node;
  const fields = (given: Body, path: string, above: readonly Body[] = []): string[] => {
    const schema = resolve(given);
    if (typeof schema !== 'object' || above.includes(schema)) return [];
    const below = (inner: Body, step: string) => fields(inner, path + step, [...above, schema]);
    const { properties = {}, allOf = [], oneOf = [], anyOf = [] } = schema;
    return [
      ...Object.keys(properties).flatMap((key) => [
        `${path}.${key}`,
        ...below(properties[key], `.${key}`),
      ]),
      ...[...allOf, ...oneOf, ...anyOf].flatMap((part) => below(part, '')),
      ...below(schema.items, '[]'),
      ...below(schema.additionalProperties, '.*'),
    ];
  };
  const bodyOf = (holder: Body, name: string) =>
    fields(resolve(holder)?.content?.['application/json']?.schema, `${name} `);
  return Object.entries<Body>(document.paths).flatMap(([path, methods]) =>
    Object.entries<Body>(methods).flatMap(
      ([method, { parameters = [], requestBody, responses = {} }]) =>
        [
          'exists',
          ...parameters.map((one: Body) => `parameter ${resolve(one).name}`),
          ...bodyOf(requestBody, 'request'),
          ...Object.keys(responses).flatMap((status) => [
            status,
            ...bodyOf(responses[status], status),
          ]),
        ].map((part) => `route ${method.toUpperCase()} ${path} ${part}`),
    ),
  );
}

/** Lists the metric names in the code below `folder`, also those that only rare events show. */
export function metricNames(folder: string): string[] {
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((path) => /\.(?:ts|m?js)$/.test(path))
    .flatMap((path) => [
      ...readFileSync(join(folder, path), 'utf8').matchAll(/["'` ](weft_[a-z_\d]+)["'`{:]/g),
    ])
    .map(([, name]) => `metric-name ${name}`);
}
