// Enforces the import rules of docs/internals/architecture.md.
import { readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join, normalize } from 'node:path';
import { test } from 'tap';

const BELOW_NODE =
  'core vxlan routing-mesh fast-path connections rules multicast ipam gossip noise dns pki cni protocol io dataplane manager runtime docker';

/** Layers that each layer may import besides itself, and whether `node:` modules are allowed. */
const LAYERS: Readonly<Record<string, { readonly may: string; readonly node: boolean }>> = {
  core: { may: '', node: false },
  vxlan: { may: 'core', node: false },
  'routing-mesh': { may: 'core connections', node: false },
  'fast-path': { may: 'core vxlan connections', node: false },
  connections: { may: 'core', node: false },
  rules: { may: 'core vxlan connections protocol', node: false },
  multicast: { may: 'core', node: false },
  ipam: { may: 'core', node: false },
  gossip: { may: 'core', node: false },
  noise: { may: 'core', node: false },
  stack: { may: 'core', node: false },
  'swarm-import': { may: 'core stack', node: false },
  dns: { may: 'core', node: false },
  pki: { may: 'core', node: false },
  cni: { may: 'core protocol', node: false },
  dashboard: { may: 'core protocol', node: false },
  protocol: { may: 'core', node: false },
  io: { may: 'core vxlan routing-mesh ipam gossip noise dns pki protocol', node: true },
  dataplane: {
    may: 'core vxlan routing-mesh fast-path connections rules multicast noise io',
    node: true,
  },
  manager: { may: 'core ipam routing-mesh pki protocol', node: false },
  runtime: { may: 'core io protocol', node: true },
  docker: { may: 'core io protocol', node: true },
  node: { may: `${BELOW_NODE} agent-options.ts`, node: true },
  features: { may: `${BELOW_NODE} node`, node: true },
  host: { may: `${BELOW_NODE} node features agent-options.ts`, node: true },
  'agent.ts': { may: 'io dataplane agent-options.ts host', node: true },
  'agent-options.ts': { may: 'core', node: false },
  cli: { may: 'core protocol stack swarm-import cni io agent.ts agent-options.ts', node: true },
};

/** Subfolders of a layer, lowest first. The layer's own files are above all its subfolders. */
const FOLDER_ORDER: Readonly<Record<string, string>> = {
  cli: 'cni common output spec service stack cluster host diagnose',
  dashboard: 'data widgets map panels pages',
  manager: 'spec state trust objects orchestration session events api parts',
  node: 'common files session queries gossip underlay forwarding names host-network tasks',
  features:
    'multicast addresses containers conditions cni outliers flows proxies http load shutdown diagnostics doctor recorder dashboard',
};

/** Pairs of layers that share types, such as the session protocol, but no code. */
const TYPES_ONLY: readonly string[] = [
  'rules -> protocol',
  'cni -> protocol',
  'dashboard -> protocol',
  'io -> protocol',
  'runtime -> protocol',
  'docker -> protocol',
];
/** npm packages that do I/O, each with the only layer that may load the package. */
const OUTSIDE_PACKAGES: Readonly<Record<string, string>> = {
  koffi: 'io',
  'acme-client': 'io',
  dockerode: 'io',
  '@grpc/grpc-js': 'io',
  '@grpc/proto-loader': 'io',
  pino: 'io',
  'prom-client': 'io',
  '@hono/node-server': 'io',
  '@peculiar/x509': 'io',
  preact: 'dashboard',
  '@preact/signals': 'dashboard',
  '@dagrejs/dagre': 'dashboard',
};
/**
 * Other npm packages of the program, which every layer may load. package.json cannot tell them from
 * development tools, because it lists all bundled packages under `devDependencies`.
 */
const PURE_PACKAGES: readonly string[] = [
  '@noble/ciphers',
  'ajv',
  'commander',
  'hono',
  'ip-address',
  'reflect-metadata',
  'yaml',
  'zod',
];

interface Import {
  readonly file: string;
  readonly target: string;
  readonly typeOnly: boolean;
}

function resolve(file: string, target: string): string {
  return normalize(join(dirname(file), target));
}

function layerOf(path: string): string {
  return path.split('/')[1] ?? '';
}

/** Returns the position of a file's subfolder in `order`, or -1 for an unlisted subfolder. */
function rankOf(path: string, order: readonly string[]): number {
  const [, , folder = '', ...rest] = path.split('/');
  return rest.length === 0 ? order.length : order.indexOf(folder);
}

/** Checks an import between two files of one layer. Returns the broken rule, if any. */
function folderViolation(file: string, imported: string): string | undefined {
  const order = FOLDER_ORDER[layerOf(file)]?.split(' ');
  if (order === undefined) return undefined;
  const unlisted = [file, imported].find((path) => rankOf(path, order) < 0);
  if (unlisted !== undefined) return `${unlisted}: its folder has no place in the import order`;
  if (rankOf(imported, order) <= rankOf(file, order)) return undefined;
  return `${file} imports ${imported}: expected the order ${order.join(' < ')}`;
}

/** Checks an import. Returns the broken rule, if any. */
function violation({ file, target, typeOnly }: Import): string | undefined {
  const from = layerOf(file);
  const layer = LAYERS[from];
  if (layer === undefined) return `${file}: the folder ${from} has no place among the layers`;
  if (target.startsWith('node:')) {
    return layer.node ? undefined : `${file} imports ${target}: take a capability as an argument`;
  }
  if (!target.startsWith('.')) {
    const name = target.split('/', target.startsWith('@') ? 2 : 1).join('/');
    if (PURE_PACKAGES.includes(name)) return undefined;
    const owner = OUTSIDE_PACKAGES[name];
    if (owner === undefined) return `${file} imports ${target}: expected a package of the program`;
    return owner === from ? undefined : `${file} imports ${target}: only src/${owner} may`;
  }
  const imported = resolve(file, target);
  const to = layerOf(imported);
  if (to === from) return folderViolation(file, imported);
  if (!layer.may.split(' ').includes(to))
    return `${file} imports ${target}: ${from} is not above ${to}`;
  if (TYPES_ONLY.includes(`${from} -> ${to}`) && !typeOnly) {
    return `${file} imports ${target}: ${from} may use types of ${to} only`;
  }
  return undefined;
}

function importsOf(file: string, text: string): Import[] {
  const pattern = /^\s*(?:import|export)\s+(type\s)?(?:[^'";]*?\sfrom\s+)?'([^']+)'/gm;
  const statics = [...text.matchAll(pattern)].map(([, type, target = '']) => ({
    file,
    target,
    typeOnly: type !== undefined,
  }));
  const dynamics = [...text.matchAll(/\bimport\('([^']+)'\)/g)].map(([, target = '']) => ({
    file,
    target,
    typeOnly: false,
  }));
  return [...statics, ...dynamics];
}

/** Finds import cycles, including those of types, by a depth-first search. */
function findCycles(imports: readonly Import[]): string[] {
  const byFile = Map.groupBy(imports, ({ file }) => file);
  const finished = new Set<string>();
  const cycles: string[] = [];
  const visit = (file: string, path: readonly string[]): void => {
    if (finished.has(file)) return;
    if (path.includes(file)) {
      cycles.push([...path.slice(path.indexOf(file)), file].join(' -> '));
      return;
    }
    for (const { target } of byFile.get(file) ?? []) {
      if (target.startsWith('.')) visit(resolve(file, target), [...path, file]);
    }
    finished.add(file);
  };
  for (const file of byFile.keys()) visit(file, []);
  return cycles;
}

const files = readdirSync('src', { recursive: true, encoding: 'utf8' })
  .filter((file) => /\.tsx?$/.test(file) && !file.endsWith('.as.ts'))
  .map((file) => join('src', file));
const imports = files.flatMap((file) => importsOf(file, readFileSync(file, 'utf8')));

test('imports point down', (t) => {
  t.ok(files.length > 100, 'the sources were found');
  t.ok(imports.length > 400, 'their imports were found');
  t.same(imports.map(violation).filter(Boolean), []);
  t.end();
});

test('no files import each other in a cycle', (t) => {
  t.same(findCycles(imports), []);
  const cycle = [
    ...importsOf('src/core/a.ts', "import { b } from './b.ts';"),
    ...importsOf('src/core/b.ts', "import type { A } from './a.ts';"),
  ];
  t.same(findCycles(cycle), ['src/core/a.ts -> src/core/b.ts -> src/core/a.ts'], 'finds a cycle');
  t.end();
});

test('zod is imported as a namespace, so that the bundle omits its unused parts', (t) => {
  const named = files.filter((file) =>
    /^import \{.*\} from 'zod'/m.test(readFileSync(file, 'utf8')),
  );
  t.same(named, []);
  t.end();
});

test('no file reads its own network namespace by a path that follows the main thread', (t) => {
  const readers = files.filter((file) =>
    /['`]\/proc\/(net|self\/(net|ns\/(net|\$)))/.test(
      readFileSync(file, 'utf8').replaceAll(/\/\*.*?\*\//gs, ''),
    ),
  );
  t.same(readers, ['src/io/linux/tap-opener.ts'], 'see runInNetns() and OWN_NETNS');
  t.end();
});

test('no two source files have the same name', (t) => {
  const byName = Map.groupBy(files, (file) => basename(file));
  t.same(
    [...byName.values()].filter((paths) => paths.length > 1),
    [],
  );
  t.end();
});

test('reports each kind of forbidden import', (t) => {
  const cases: readonly [string, string, boolean][] = [
    ['src/vxlan/header.ts', "import { x } from '../gossip/swim.ts';", true],
    ['src/vxlan/header.ts', "import type { X } from '../dataplane/switch.ts';", true],
    ['src/gossip/swim.ts', "import {\n  a,\n  b,\n} from 'node:fs';", true],
    ['src/manager/api.ts', "import { x } from '../io/system.ts';", true],
    ['src/manager/api.ts', "import koffi from 'koffi';", true],
    ['src/io/x.ts', "import { build } from 'esbuild';", true],
    ['src/noise/x.ts', "import { gcm } from '@noble/ciphers/aes.js';", false],
    ['src/io/x.ts', "import { x } from '../protocol/session-protocol.ts';", true],
    ['src/io/x.ts', "import type { X } from '../protocol/session-protocol.ts';", false],
    ['src/core/x.ts', "export { y } from '../vxlan/vni.ts';", true],
    ['src/cli/x.ts', "const agent = await import('../agent.ts');", false],
    ['src/nowhere/x.ts', "import '../core/x.ts';", true],
    ['src/dataplane/x.ts', "import { x } from '../vxlan/vni.ts';", false],
    ['src/manager/state/x.ts', "import type { X } from '../objects/nodes.ts';", true],
    ['src/manager/api/x.ts', "import { x } from '../objects/nodes.ts';", false],
    ['src/node/gossip/x.ts', "import type { X } from '../node.ts';", true],
    ['src/node/x.ts', "import { x } from './tasks/node-tasks.ts';", false],
    ['src/node/x.ts', "import type { X } from '../features/flows/flows.ts';", true],
    ['src/node/x.ts', "import { x } from './unlisted/y.ts';", true],
  ];
  for (const [file, text, isBroken] of cases) {
    const found = importsOf(file, text).map(violation).filter(Boolean);
    t.equal(found.length > 0, isBroken, `${file}: ${text}`);
  }
  t.end();
});
