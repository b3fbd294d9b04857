// Smoke test that runs weft's main job from each form in which users get weft. CI covers
// npm's global installations and the Debian package. WEFT_FORMS=all adds the other forms.
import {
  existsSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
} from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { packageVersion } from '../../../src/io/package-version.ts';
import { eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost, type Output } from '../../support/lab/lab.ts';
import { fetchPageFiles, PAGE_RESPONSES } from '../../support/lab/page-files.ts';
import { PodmanHost } from '../../support/lab/podman-host.ts';
import {
  buildForm,
  type Installation,
  installDependency,
  installFromGit,
  installTarball,
  packageInstallation,
  unpackDeb,
  unpackRpm,
  unpackTar,
} from './installed-forms.ts';

const OPTIONS = { skip: !canMakeLab() && 'needs root', timeout: 800_000 };
const HAS_ALL_FORMS = process.env.WEFT_FORMS === 'all';

type Forms = Readonly<Record<string, (folder: string) => Promise<Installation>>>;

const NPM_FORMS: Forms = {
  "npm's tarball": installTarball,
  'a git URL': installFromGit,
  ...(HAS_ALL_FORMS && { 'a git URL without --global': installDependency }),
};
const PACKAGE_FORMS: Forms = {
  'the Debian package': unpackDeb,
  ...(HAS_ALL_FORMS && { 'the RPM package': unpackRpm, 'the tar archive': unpackTar }),
};

/** Server that responds with its slot. `/NAME` instead forwards the request to that DNS name. */
const SERVER = `require('node:http').createServer(async ({ url }, response) => {
  if (url === '/') return response.end(process.env.WEFT_TASK_SLOT);
  const reply = fetch('http:/' + url, { headers: { connection: 'close' } });
  response.end(await reply.then((body) => body.text(), String));
}).listen(80)`;

/** Lab host with a running agent of one form. */
interface FormHost {
  readonly host: LabHost;
  readonly pid: number;
  readonly weft: (...args: readonly string[]) => Promise<Output>;
  /** Runs a command with the files and the environment of the agent. */
  readonly exec: (...command: readonly string[]) => Promise<Output>;
}

for (const [name, install] of Object.entries({ ...NPM_FORMS, ...PACKAGE_FORMS })) {
  test(`weft runs a service on two hosts from ${name}`, OPTIONS, async (t) => {
    const lab = new Lab();
    t.teardown(() => lab.close());
    const installation = await install(realpathSync(mkdtempSync(join(lab.folder, 'form-'))));
    if (name in NPM_FORMS) checkNpmFiles(t, installation);
    else checkPackageFiles(t, installation);
    if (install === unpackDeb) {
      const license = join(installation.home, '../../share/doc/weft/LICENSE');
      t.ok(existsSync(license), "the README's link to the license works");
    }
    const libraries = readFileSync(join(installation.home, 'dist/src/weft.cdx.json'), 'utf8');
    t.match(libraries, '"pkg:npm/zod@', 'scanners find the bundled libraries');
    const [first, second] = await Promise.all([
      startHost(lab, 'host1', installation),
      startHost(lab, 'host2', installation),
    ]);
    await runMainJob(t, lab, installation, [first, second]);

    const plugins = join(lab.folder, 'plugins');
    await first.exec(installation.weft, 'cni', 'install', '--bin-dir', plugins);
    const versions = await cniVersions(first, 'PATH=/nonexistent', join(plugins, 'weft-cni'));
    t.ok(versions.includes('1.1.0'), 'the installed copy of weft-cni needs no PATH');
  });
}

if (HAS_ALL_FORMS) {
  test('weft runs a service on two hosts from the image', OPTIONS, async (t) => {
    const lab = new Lab();
    const hosts: PodmanHost[] = [];
    t.teardown(async () => {
      for (const host of hosts) await host.close();
      await lab.close();
    });
    const archive = await buildForm(lab.folder, 'oci');
    const start = async (name: string): Promise<FormHost> => {
      const podman = await PodmanHost.start(lab, name);
      hosts.push(podman);
      await podman.runAgent('weft', await podman.load(archive));
      return {
        host: podman.system.host,
        pid: Number(await podman.podman('inspect', '--format={{.State.Pid}}', 'weft')),
        weft: (...args) => podman.weft('weft', ...args),
        exec: (...command) => podman.system.exec(['podman', 'exec', 'weft', ...command]),
      };
    };
    const pair = [await start('host1'), await start('host2')] as const;
    await runMainJob(t, lab, packageInstallation('/usr'), pair);
  });
}

async function startHost(lab: Lab, name: string, { weft, path }: Installation): Promise<FormHost> {
  const host = lab.addHost(name);
  // The machine may have its own /etc/weft/agent.yaml and /var/cache/weft.
  const own = [`HOME=${lab.folder}`, 'WEFT_CONFIG=none', `NODE_COMPILE_CACHE=${lab.folder}/cache`];
  const clean = ['env', '-i', `PATH=${path}`, ...own];
  const agent = new LabAgent(lab, host, [...clean, weft]);
  await agent.start();
  return {
    host,
    pid: agent.pid,
    weft: (...args) => agent.weft(...args),
    exec: (...command) => lab.exec(host, [...clean, ...command]),
  };
}

async function runMainJob(
  t: Test,
  lab: Lab,
  installation: Installation,
  hosts: readonly [FormHost, FormHost],
): Promise<void> {
  const [manager, worker] = hosts;
  t.equal((await manager.weft('--version')).stdout, `${packageVersion()}\n`);
  t.ok((await cniVersions(manager, installation.plugin)).includes('1.1.0'), 'weft-cni runs');

  const [token = ''] = /SWMTKN-\S+/.exec((await manager.weft('init')).stdout) ?? [];
  await worker.weft('join', '--token', token, `${manager.host.address}:2377`);
  await manager.weft('network', 'create', 'backend');
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--network', 'backend'],
    ...['--replicas', '2', '--replicas-max-per-node', '1', '--publish', '8080:80'],
    ...[installation.node, '-e', SERVER],
  );
  const client = lab.addHost('client');
  for (const { host } of hosts) {
    for (const path of ['/', '/web']) {
      const url = `http://${host.address}:8080${path}`;
      t.same(await respondingSlots(lab, client, url), ['1', '2'], `both tasks respond to ${url}`);
    }
  }
  await checkOwnFiles(t, manager, installation);
  const dashboard = (await worker.weft('dashboard', '--quiet')).stdout;
  t.same(await fetchPageFiles(lab, worker.host, dashboard), PAGE_RESPONSES, 'the dashboard loads');

  await worker.weft('leave');
  await manager.weft('leave', '--force');
  for (const { host } of hosts) {
    const { stdout } = await lab.exec(host, ['ip', '-json', 'link']);
    const names = (JSON.parse(stdout) as { ifname: string }[]).map(({ ifname }) => ifname);
    t.same(names, ['lo', 'eth0'], `${host.name} has left`);
  }
}

/** Sends rounds of requests until one round has only successes, from more than one task. */
async function respondingSlots(lab: Lab, client: LabHost, url: string): Promise<string[]> {
  const flags = ['--silent', '--noproxy', '*', '--max-time', '10', '--write-out', '\\n'];
  const command = ['curl', ...flags, '--header', 'Connection: close', ...Array(10).fill(url)];
  return await eventually(
    `${url} reaches several tasks`,
    async () => {
      const { stdout } = await lab.exec(client, command).catch((error: Output) => error);
      const slots = [...new Set(stdout.split('\n').slice(0, -1))].sort();
      return slots.length > 1 && slots.every((slot) => /^\d$/.test(slot)) ? slots : undefined;
    },
    120_000,
  );
}

/** Runs the CNI command VERSION. `words` are further variables, followed by the plugin's path. */
async function cniVersions(host: FormHost, ...words: readonly string[]): Promise<string[]> {
  const script = 'echo \'{"cniVersion":"1.1.0"}\' | env CNI_COMMAND=VERSION "$@"';
  return JSON.parse((await host.exec('sh', '-c', script, 'sh', ...words)).stdout).supportedVersions;
}

/** Checks that the agent runs the Node, the launcher and the native module of the installation. */
async function checkOwnFiles(t: Test, { pid, exec }: FormHost, own: Installation): Promise<void> {
  const resolve = async (path = '') => (await exec('readlink', '-f', path)).stdout.trim();
  t.equal(await resolve(`/proc/${pid}/exe`), own.node);
  const words = (await exec('cat', `/proc/${pid}/cmdline`)).stdout.split('\0');
  t.equal(await resolve(words[words.indexOf('agent') - 1]), join(own.home, 'bin/weft.mjs'));
  const maps = (await exec('cat', `/proc/${pid}/maps`)).stdout;
  const modules = [...new Set(maps.match(/\/.*\.node$/gm))];
  t.same(
    modules.map((path) => path.startsWith(`${own.modules}/`)),
    [true],
    'koffi is the only native module, and belongs to the installation',
  );
}

/** Checks that SELinux gives each executable the type `bin_t`, and that its earlier path works. */
function checkPackageFiles(t: Test, { home, weft }: Installation): void {
  const executables = readdirSync(home, { recursive: true, encoding: 'utf8' }).filter((path) => {
    const stats = lstatSync(join(home, path));
    return stats.isFile() && (stats.mode & 0o111) !== 0;
  });
  t.same(executables.sort(), ['bin/node', 'bin/weft', 'bin/weft-cni']);
  for (const name of ['node', 'weft', 'weft-cni']) {
    t.equal(realpathSync(join(home, name)), join(home, 'bin', name));
  }
  t.equal(realpathSync(weft), join(home, 'bin/weft'));
}

function checkNpmFiles(t: Test, { home, modules }: Installation): void {
  const all = readdirSync(modules, { recursive: true, encoding: 'utf8' });
  const packages = all.flatMap((path) => /([^/]+)\/package\.json$/.exec(path)?.[1] ?? []);
  t.same(packages.sort(), ['koffi', `koffi-linux-${process.arch}`, 'weft'], 'npm fetches koffi');
  const own = readdirSync(home, { recursive: true, encoding: 'utf8' });
  const unwanted = /^(?!node_modules).*(\.map$|\.ts$|outdated)|^(src|test|scripts)$/;
  t.same(
    own.filter((path) => unwanted.test(path)),
    [],
    'no sources, source maps, types or outdated files',
  );
  const hostFiles = ['weft.service', 'agent.yaml', 'firewall/weft.ufw', 'interfaces/00-weft.link'];
  for (const path of [...hostFiles.map((file) => `packaging/${file}`), 'deploy/helm']) {
    t.ok(existsSync(join(home, path)), path);
  }
  const licenses = readFileSync(join(home, 'dist/src/LICENSES.txt'), 'utf8');
  t.match(licenses, /== zod .*\n\nMIT License/);
  t.match(licenses, /== agent-base .*\n\nLicense\n/, 'a notice that only the README has');
  t.match(licenses, /== preact .*\n\nThe MIT License/);
}
