// Enforces the import rules of ARCHITECTURE.md.
import { globSync, readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join, normalize } from 'node:path';
import { test } from 'tap';

const MODEL = 'core protocol';
const BELOW_NODE = `${MODEL} vxlan routing-mesh ipam gossip dns io store dataplane manager runtime`;
const HOST_IMPORTS = `${BELOW_NODE} node agent-options.ts features/feature-list.ts features/manager-parts.ts`;

interface Role {
  /** Folders that the role may import besides its own, each with its subfolders. */
  readonly may: string;
  /** True if the role may import `node:` modules. */
  readonly io?: true;
}

/** Roles by folder. The first match counts, and `*` stands for any feature. */
const ROLES: Readonly<Record<string, Role>> = {
  core: { may: '' },
  protocol: { may: 'core' },
  vxlan: { may: 'core' },
  ipam: { may: 'core' },
  gossip: { may: 'core' },
  dns: { may: 'core' },
  'routing-mesh/connections': { may: 'core' },
  'routing-mesh': { may: 'core routing-mesh' },
  io: { may: `${MODEL} vxlan routing-mesh ipam gossip dns`, io: true },
  store: { may: `${MODEL} io`, io: true },
  'dataplane/fast-path/bpf': { may: 'core vxlan routing-mesh/connections' },
  'dataplane/multicast': { may: 'core' },
  'dataplane/noise': { may: 'core' },
  'dataplane/rules': { may: `${MODEL} vxlan routing-mesh/connections` },
  dataplane: { may: `${MODEL} vxlan routing-mesh io dataplane`, io: true },
  runtime: { may: `${MODEL} io`, io: true },
  manager: { may: `${MODEL} ipam routing-mesh` },
  node: { may: `${BELOW_NODE} agent-options.ts`, io: true },
  'features/cni/calls': { may: MODEL },
  'features/cni/chain': { may: 'core io features/cni/calls', io: true },
  'features/cni/plugin': { may: `${MODEL} io features/cni/calls features/cni/chain`, io: true },
  'features/containers/driver': { may: `${MODEL} io runtime`, io: true },
  'features/dashboard/page': { may: MODEL },
  'features/http/acme': { may: `${MODEL} io`, io: true },
  'features/stacks/compose': { may: MODEL },
  'features/stacks/import': { may: `${MODEL} features/stacks/compose` },
  'features/*/manager': { may: `${MODEL} ipam routing-mesh manager` },
  'features/*/cli': {
    may: `${MODEL} io cli features/stacks features/cni/calls features/cni/chain`,
    io: true,
  },
  'features/manager-parts.ts': {
    may: 'manager node/hosted-part.ts features/*/manager features/*/host features/http/acme',
  },
  features: {
    may: `${BELOW_NODE} node features/*/manager features/cni/calls features/containers/driver`,
    io: true,
  },
  'host/host-agent.ts': {
    may: `${HOST_IMPORTS} host features/containers features/dashboard features/cni/kubernetes`,
    io: true,
  },
  host: { may: HOST_IMPORTS, io: true },
  'agent.ts': { may: 'core io dataplane agent-options.ts host', io: true },
  'agent-options.ts': { may: MODEL },
  'cli/main.ts': { may: `${MODEL} io agent.ts cli features/*/cli`, io: true },
  cli: { may: `${MODEL} io store agent.ts agent-options.ts`, io: true },
};

/** Subfolders of a top folder, lowest first. Its own files are above all its subfolders. */
const FOLDER_ORDER: Readonly<Record<string, string>> = {
  cli: 'common output spec service cluster host',
  manager: 'spec state trust objects orchestration session events api confirmation',
  node: 'common files session queries gossip underlay forwarding dns host-network tasks',
  'features/dashboard/page': 'data widgets map panels pages',
  features:
    'multicast addresses containers conditions cni balancing flows rules proxy-delay scaling http volumes exec stacks shutdown diagnostics doctor dashboard',
};

/** npm packages that do I/O, each with the only role that may load the package. */
const OUTSIDE_PACKAGES: Readonly<Record<string, string>> = {
  koffi: 'io',
  'acme-client': 'features/http/acme',
  dockerode: 'io',
  '@grpc/grpc-js': 'store',
  '@grpc/proto-loader': 'store',
  pino: 'io',
  'prom-client': 'io',
  '@hono/node-server': 'io',
  '@peculiar/x509': 'io',
  preact: 'features/dashboard/page',
  '@preact/signals': 'features/dashboard/page',
  '@dagrejs/dagre': 'features/dashboard/page',
};
/**
 * Other npm packages of the program, which every role may load. package.json cannot tell them from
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
}

function resolve(file: string, target: string): string {
  return normalize(join(dirname(file), target));
}

function isIn(path: string, folder: string): boolean {
  const names = path.split('/').slice(1);
  return folder.split('/').every((name, index) => name === '*' || name === names[index]);
}

function roleOf(path: string): string {
  return Object.keys(ROLES).find((folder) => isIn(path, folder)) ?? '';
}

/** Checks an import against {@link FOLDER_ORDER}. Returns the broken rule, if any. */
function orderViolation(file: string, imported: string): string | undefined {
  const [parent, names] =
    Object.entries(FOLDER_ORDER).find(([top]) => isIn(file, top) && isIn(imported, top)) ?? [];
  if (names === undefined) return undefined;
  const order = names.split(' ');
  const rankOf = (path: string): number => {
    const [folder = '', ...rest] = path.slice(`src/${parent}/`.length).split('/');
    return rest.length === 0 ? order.length : order.indexOf(folder);
  };
  const unlisted = [file, imported].find((path) => rankOf(path) < 0);
  if (unlisted !== undefined) return `${unlisted}: its folder has no place in the import order`;
  if (rankOf(imported) <= rankOf(file)) return undefined;
  return `${file} imports ${imported}: expected the order ${order.join(' < ')}`;
}

/** Checks an import. Returns the broken rule, if any. */
function violation({ file, target }: Import): string | undefined {
  const from = roleOf(file);
  const role = ROLES[from];
  if (role === undefined) return `${file}: its folder has no role`;
  if (target.startsWith('node:')) {
    return role.io ? undefined : `${file} imports ${target}: take a capability as an argument`;
  }
  if (!target.startsWith('.')) {
    const name = target.split('/', target.startsWith('@') ? 2 : 1).join('/');
    if (PURE_PACKAGES.includes(name)) return undefined;
    const owner = OUTSIDE_PACKAGES[name];
    if (owner === undefined) return `${file} imports ${target}: expected a package of the program`;
    return owner === from ? undefined : `${file} imports ${target}: only src/${owner} may`;
  }
  const imported = resolve(file, target);
  if (roleOf(imported) === from || role.may.split(' ').some((folder) => isIn(imported, folder))) {
    return orderViolation(file, imported);
  }
  return `${file} imports ${imported}: ${from} is not above ${roleOf(imported)}`;
}

function importsOf(file: string, text: string): Import[] {
  const statics = text.matchAll(/^\s*(?:import|export)\s+(?:[^'";]*?\sfrom\s+)?'([^']+)'/gm);
  const dynamics = text.matchAll(/\bimport\('([^']+)'\)/g);
  return [...statics, ...dynamics].map(([, target = '']) => ({ file, target }));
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

test('the picture of the layers has each top folder above those that it may import', (t) => {
  const page = readFileSync('ARCHITECTURE.md', 'utf8');
  const lines = /^ {4}cli .*?^ {4}core /ms.exec(page)?.[0].split('\n') ?? [];
  const topOf = (path: string): string => path.replace(/\/.*/, '');
  const rowOf = (path: string): number =>
    lines.findIndex((line) => line.split(' ').includes(topOf(path)));
  const folders = readdirSync('src').filter(
    (name) => !['agent-options.ts', 'README.md'].includes(name),
  );
  t.same(
    folders.filter((folder) => rowOf(folder) < 0),
    [],
  );
  const upward = Object.entries(ROLES).flatMap(([role, { may }]) =>
    may
      .split(' ')
      .filter((path) => folders.includes(topOf(path)) && topOf(path) !== topOf(role))
      .filter((path) => rowOf(path) <= rowOf(role))
      .map((path) => `${role} -> ${path}`),
  );
  t.same(upward, ['features/*/cli -> cli']);
  t.end();
});

test('no files import each other in a cycle', (t) => {
  const tools = globSync('{bench,demo,scripts}/**/*.{ts,mjs}');
  t.ok(tools.length > 100, 'the benchmarks, the demo and the scripts were found');
  const toolImports = tools.flatMap((file) => importsOf(file, readFileSync(file, 'utf8')));
  t.same(findCycles([...imports, ...toolImports]), []);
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

test('a constant of the kernel is declared once', (t) => {
  const declaration =
    /^(?:export )?const ((?:AF|CLONE|FRA|IFA|IFF|IFLA|IPPROTO|MAP|MFD|MSG|NDA|NF[A-Z]+|NLM|O|PROT|RT[A-Z]*|SO|SOCK|SOL)_\w+) = (?:0[xo])?[\d_a-f]+;/gm;
  const names = files.flatMap((file) =>
    Array.from(readFileSync(file, 'utf8').matchAll(declaration), ([, name]) => name),
  );
  t.ok(names.length > 100, 'the constants were found');
  t.same(
    names.filter((name, index) => names.indexOf(name) !== index),
    [],
    'see kernel-constants.ts',
  );
  t.end();
});

test('no constructor of the packet path installs anything in another object', (t) => {
  const installers = files.filter((file) => {
    if (!isIn(file, 'dataplane') && !isIn(file, 'routing-mesh')) return false;
    const constructors = readFileSync(file, 'utf8').match(/^ {2}constructor\(.*?^ {2}\}$/gms) ?? [];
    return constructors.some((body) => /^ +(?!this\.#?\w+ )\w+(\.#?\w+)+ = /m.test(body));
  });
  t.same(installers, [], 'see PacketLoop.#wire()');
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
    ['src/dataplane/noise/x.ts', "import { gcm } from '@noble/ciphers/aes.js';", false],
    ['src/dataplane/noise/x.ts', "import { x } from '../switch.ts';", true],
    ['src/features/http/manager/x.ts', "import { x } from 'node:fs';", true],
    ['src/features/http/manager/x.ts', "import { x } from '../node/y.ts';", true],
    ['src/features/http/node/x.ts', "import { x } from '../cli/y.ts';", true],
    ['src/features/http/node/x.ts', "import { x } from '../../dashboard/node/y.ts';", true],
    ['src/manager/x.ts', "import { x } from '../features/http/manager/y.ts';", true],
    ['src/host/x.ts', "import { x } from '../features/http/node/y.ts';", true],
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
