// Lends one cluster of three hosts with engines to the guides of a process. Nothing resets it in
// between, so each guide must remove its own objects, and the next one starts at once.
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { t as root, type Test, test } from 'tap';
import { GO_SETTINGS } from '../../support/docker/docker-command.ts';
import {
  type EngineCluster,
  type EngineHost,
  startEngineCluster,
  stopEngines,
} from '../../support/docker/engine-hosts.ts';
import { NGINX_IMAGE, REDIS_IMAGE } from '../../support/docker/guide-images.ts';
import { hostsOf, readGuide, stepRunner, stepsOf } from '../../support/guide-steps.ts';
import { SiteClient, type SiteReply } from '../../support/http/site-client.ts';
import { WEFT } from '../../support/lab/cluster.ts';
import { runInline, runsInline } from '../../support/lab/inline-cli.ts';
import { canMakeLab, Lab, type LabHost, type Output } from '../../support/lab/lab.ts';

const STEP_MS = 240_000;
const GUIDE_MS = 900_000;
const REQUEST_INTERVAL_MS = 100;
/** Address of the second client, in the guides' subnet for other networks. */
export const REMOTE_ADDRESS = '198.51.100.7';
/** Warnings that only a lab without a registry causes. */
const NO_REGISTRY = /^Warning: image \S+ could not be accessed on a registry.*\n/gm;

interface GuideCluster extends EngineCluster {
  /** Host without an agent, on the nodes' subnet. It also has {@link REMOTE_ADDRESS}. */
  readonly client: LabHost;
}

interface ListedObject {
  readonly Name?: string;
  readonly Scope?: string;
  readonly Spec?: { readonly Name: string };
}

export interface Guide extends GuideCluster {
  /** Working directory of the steps. */
  readonly folder: string;
  /** Words of the guide's commands, and their replacements. */
  readonly replacements: Map<string, string>;
  /** Runs the steps up to the one with these words, and returns its output. */
  upTo(words: string): Promise<string>;
  /** Runs a further command like a step, and returns its output. */
  run(command: string): Promise<string>;
  /** Requests a URL with an address of the guide from the client, on a new connection. */
  get(url: string, source?: string): Promise<SiteReply>;
  /** Requests a URL for as long as `work` runs, and returns the failures. */
  failuresDuring(url: string, work: () => Promise<unknown>): Promise<string[]>;
}

let shared: GuideCluster | undefined;
root.teardown(close);

/**
 * Defines the test of a page of docs/guide. The steps that `follow` leaves run afterwards. A failed
 * test takes the cluster with it.
 */
export function testGuide(
  page: string,
  promise: string,
  follow: (t: Test, guide: Guide) => Promise<void>,
): void {
  const options = { skip: !canMakeLab() && 'needs root', timeout: GUIDE_MS };
  void test(`${page}: ${promise}`, options, async (t) => {
    t.teardown(async () => {
      if (!t.passing()) await close();
    });
    shared ??= await start();
    const cluster = shared;
    const before = await objectsOf(cluster);
    const folder = mkdtempSync(join(cluster.lab.folder, 'guide-'));
    const replacements = new Map<string, string>();
    const shell = openShell(cluster, folder, replacements);
    const upTo = stepRunner(t, stepsOf(readGuide(page)), shell);
    const run = async (command: string) => (await shell(command)).stdout;
    await follow(t, { ...cluster, ...requestsOf(cluster), folder, replacements, upTo, run });
    await upTo();
    t.strictSame(await objectsOf(cluster), before, 'the guide has removed its objects');
  });
}

/** Replaces the guides' addresses: 192.0.2.11 is host1, and 192.0.2.100 is free on its subnet. */
export function withLabAddresses({ manager }: EngineCluster, text: string): string {
  return text.replace(/192\.0\.2\.(?:1(?=\d\b))?/g, manager.host.address.replace(/\d+$/, ''));
}

async function start(): Promise<GuideCluster> {
  const lab = new Lab();
  const cluster = await startEngineCluster(lab, 3, { images: [NGINX_IMAGE, REDIS_IMAGE] });
  const client = lab.addHost('client');
  lab.ip([`address add ${REMOTE_ADDRESS}/32 dev eth0`], client);
  for (const { host } of cluster.hosts) {
    lab.ip([`route add ${REMOTE_ADDRESS} via ${client.address}`], host);
  }
  return { ...cluster, client };
}

/** @throws {Error} if an agent has crashed */
async function close(): Promise<void> {
  if (shared === undefined) return;
  const { lab, hosts } = shared;
  shared = undefined;
  await stopEngines(hosts).finally(() => lab.close());
}

/** Lists everything that could collide with another guide. */
async function objectsOf({ manager, hosts }: EngineCluster) {
  const objects: Record<string, unknown> = {};
  for (const kind of ['services', 'networks', 'secrets', 'configs']) {
    const all = (await manager.api.json('GET', `/${kind}`)) as ListedObject[];
    const own = all.filter(({ Scope }) => Scope !== 'local');
    objects[kind] = own.map(({ Name, Spec }) => Spec?.Name ?? Name).sort();
  }
  const nodes = (await manager.api.json('GET', '/nodes')) as { Spec: object }[];
  objects.nodes = nodes.map(({ Spec }) => Spec);
  for (const path of ['/weft/addresses', '/weft/address-pools']) {
    objects[path] = await manager.api.json('GET', path);
  }
  for (const { host, engine } of hosts) {
    const containers = await engine.containers({}, { all: true });
    objects[host.name] = containers.filter(({ Labels }) => !('weft.task' in Labels));
  }
  return objects;
}

/** Returns a shell on the hosts that a command names. Both streams of output arrive in `stdout`. */
function openShell(cluster: EngineCluster, folder: string, replacements: Map<string, string>) {
  const { lab, hosts, manager } = cluster;
  const profiles = `${folder}.profiles`;
  mkdirSync(profiles);
  for (const one of hosts) writeFileSync(join(profiles, one.host.name), profileOf(one, folder));

  const inBash = ({ host, agent }: EngineHost, command: string): Promise<Output> => {
    const script = `weft() { '${process.execPath}' '${WEFT}' "$@"; }
      ssh() (. "${profiles}/$1"; shift; nsenter --net="$NETNS" bash -c "$*")
      . ${profiles}/${host.name}; trap 'export -p >${profiles}/${host.name}' EXIT
      exec </dev/null 2>&1; set -e -o pipefail; cd ${folder}
      ${command.replaceAll('/run/weft/weft.sock', agent.socket)}`;
    return lab.exec(host, ['env', '-i', 'bash', '--norc', '-c', script], STEP_MS);
  };

  const runOn = async (one: EngineHost, command: string): Promise<Output> => {
    const [, rest] = /^weft ([^|<>;&]*)$/.exec(command) ?? [];
    if (rest === undefined || !process.env.WEFT_PROGRAM || !runsInline([rest])) {
      return await inBash(one, command);
    }
    const words = (await inBash(one, `printf '%s\\0' ${rest}`)).stdout.split('\0').slice(0, -1);
    const args = ['-H', `unix://${one.agent.socket}`, ...words];
    return await runInline(WEFT, args, STEP_MS, (terminal) => ({
      ...terminal,
      directory: folder,
      writeError: terminal.write,
    }));
  };

  return async (step: string): Promise<Output> => {
    const words = withLabAddresses(cluster, step);
    const command = words.replace(/\w+/g, (word) => replacements.get(word) ?? word);
    const names = hosts.map(({ host }) => host.name);
    let stdout = '';
    for (const name of hostsOf(step, names, manager.host.name)) {
      const output = await runOn(hosts[names.indexOf(name)]!, command).catch(
        (error: Error & Output) => {
          throw Object.assign(error, { stdout: error.stdout.replace(NO_REGISTRY, '') });
        },
      );
      stdout += output.stdout.replace(NO_REGISTRY, '');
    }
    return { stdout, stderr: '' };
  };
}

/** Returns the variables that lead `weft`, `docker` and `curl` to a host's own sockets and files. */
function profileOf({ host, agent, engine }: EngineHost, folder: string): string {
  const variables = {
    ...GO_SETTINGS,
    PATH: process.env.PATH,
    NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE ?? join(folder, '.cache'),
    HOME: folder,
    NETNS: `/run/netns/${host.netns}`,
    WEFT_CONFIG: 'none',
    WEFT_HOST: `unix://${agent.socket}`,
    DOCKER_HOST: `unix://${engine.socket}`,
  };
  return Object.entries(variables)
    .map(([name, value]) => `export ${name}='${value}'\n`)
    .join('');
}

function requestsOf(cluster: GuideCluster): Pick<Guide, 'get' | 'failuresDuring'> {
  const get = async (url: string, source = cluster.client.address): Promise<SiteReply> => {
    const real = withLabAddresses(cluster, url);
    const client = new SiteClient(cluster.client, new URL(real).hostname, { source });
    return await client.get(real).finally(() => client.close());
  };
  const failuresDuring = async (url: string, work: () => Promise<unknown>) => {
    const requests: Promise<string | undefined>[] = [];
    const send = (): void => {
      const failure = ({ status }: SiteReply) => (status === 200 ? undefined : `status ${status}`);
      requests.push(get(url).then(failure, String));
    };
    const timer = setInterval(send, REQUEST_INTERVAL_MS);
    await work().finally(() => clearInterval(timer));
    send();
    return (await Promise.all(requests)).filter((failure) => failure !== undefined);
  };
  return { get, failuresDuring };
}
