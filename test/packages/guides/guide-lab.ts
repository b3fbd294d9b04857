// Debian hosts with Docker, on which tests follow the guides. Each host has the packages in root's
// home, so only the addresses and the join token differ from the page.
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { readGuide, type Step, stepRunner, stepsOf } from '../../support/guide-steps.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { Lab, type LabHost, type Output } from '../../support/lab/lab.ts';
import { Load } from '../../support/traffic/load.ts';
import { BUILD_IMAGE, buildPackage, DebianHost, debianRoot } from '../debian-host.ts';

export const CREATE = 'weft service create --quiet --no-resolve-image';
const HOSTS_MAX = 5;
const WAIT_MS = 180_000;
const TOKEN = 'SWMTKN-1-…';

/** Hosts by the names of the guides. "The manager" is `host1`, and has 192.0.2.11 there. */
export class GuideLab {
  readonly lab: Lab = new Lab();
  /** Folder with the packages, which the hosts see as `/mnt`. */
  readonly shared: string = join(this.lab.folder, 'shared');
  readonly client: LabHost;
  readonly #image = debianRoot(process.env.DEBIAN_RELEASE ?? 'bookworm', ['docker.io', 'openssl']);
  readonly #hosts = new Map<string, DebianHost>();

  /** Builds the packages. The lab closes with the test. */
  constructor(t: Test) {
    t.teardown(async () => {
      for (const host of t.passing() ? [] : this.#hosts.values()) {
        const journal = await host.sh('journalctl -u "weft*" -n 150').catch(String);
        console.error(host.host.name, journal);
      }
      for (const host of this.#hosts.values()) await host.cutPower();
      await this.lab.close();
    });
    for (let number = 1; number <= HOSTS_MAX; number++) this.lab.addHost(`host${number}`);
    this.client = this.lab.addHost('client');
    mkdirSync(this.shared);
    buildPackage('.', this.shared, ['weft', 'weft-etcd']);
  }

  /** Boots a fresh host with the image `box`, but without weft. It replaces one that is off. */
  async boot(name: string, diskSize?: string): Promise<DebianHost> {
    const place = this.lab.hosts.find((host) => host.name === name)!;
    const host = await DebianHost.bootOn(this.lab, place, this.#image, this.shared, diskSize);
    this.#hosts.set(name, host);
    await host.sh(`ln -s /mnt/*.deb /root; ${BUILD_IMAGE}`);
    return host;
  }

  host(name: string): DebianHost {
    const host = this.#hosts.get(name);
    if (host === undefined) throw new Error(`The lab has not booted ${name}`);
    return host;
  }

  get manager(): DebianHost {
    return this.host('host1');
  }

  /** Returns the steps of a guide, and their runner. */
  follow(t: Test, guide: string) {
    const page = readGuide(guide)
      .replaceAll(/192\.0\.2\.1(\d)\b/g, (_, number) => this.lab.hosts[number - 1]!.address)
      .replaceAll('_amd64', process.arch === 'x64' ? '_amd64' : '_arm64');
    const steps = stepsOf(page);
    return { steps, upTo: this.runner(t, steps) };
  }

  /** Returns a {@link stepRunner} that runs each step on the hosts that its comment names. */
  runner(t: Test, steps: Step[]) {
    return stepRunner(t, steps, (command) => this.#run(command));
  }

  /** Runs steps on one host, whatever their comments say, and returns the last output. */
  async runOn(t: Test, host: DebianHost, ...steps: readonly Step[]): Promise<string> {
    const upTo = stepRunner(t, [...steps], (command) => this.#run(command, [host]));
    let output = '';
    for (const _ of steps) output = await upTo('');
    return output;
  }

  async join(host: DebianHost, role = 'worker'): Promise<void> {
    await host.sh(await this.manager.sh(`weft join-token ${role} | grep 'weft join'`));
  }

  /** Waits until the rows of `weft node ls` match a pattern, as "NAME STATUS MANAGER STATUS". */
  async untilNodes(pattern: RegExp, asked: DebianHost = this.manager): Promise<void> {
    const list = `weft node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}' 2>/dev/null`;
    let rows = '';
    const matches = async () => {
      rows = (await asked.sh(list).catch(String)).replaceAll(/ +$/gm, '');
      return pattern.test(rows) || undefined;
    };
    await eventually(`the nodes are ${pattern}`, matches, WAIT_MS).catch((cause) => {
      throw new Error(`Expected the nodes ${pattern}, but they are:\n${rows}`, { cause });
    });
  }

  /** Waits until three managers are ready, and one of them leads. */
  async untilThreeManagers(): Promise<void> {
    await this.untilNodes(/^(?=.*Leader)(host\d Ready (Leader|Reachable)\n){3}/s);
  }

  /** Returns the host of each task of a service that runs and is to run, in order. */
  async hostsOf(service: string): Promise<string[]> {
    const format = `--format '{{.CurrentState}} {{.Node}}'`;
    const tasks = await this.manager.sh(
      `weft service ps -f desired-state=running ${format} ${service}`,
    );
    return (tasks.match(/(?<=^Running .* )host\d$/gm) ?? []).sort();
  }

  /** Waits until the tasks of `web` run on the hosts of a pattern, and passes an assertion. */
  async untilWebOn(t: Test, pattern: RegExp, what: string): Promise<void> {
    const matches = async () => pattern.test((await this.hostsOf('web')).join(' ')) || undefined;
    await eventually(what, matches, WAIT_MS);
    t.pass(what);
  }

  /** Asserts that the published port of `web` fails no request at these hosts during `work`. */
  async serves(t: Test, names: readonly string[], work: () => Promise<unknown>): Promise<void> {
    const urls = names.map((name) => `http://${this.host(name).host.address}:8080`);
    const load = await Load.start(this.lab, this.client, urls, { rate: 10 });
    await work();
    const { requests, errors } = await load.stop();
    t.same(errors, [], `none of ${requests} requests to ${names.join(', ')} has failed`);
  }

  async #run(command: string, hosts = this.#hostsOfStep(command)): Promise<Output> {
    const token = command.includes(TOKEN) ? await this.manager.sh('weft join-token -q worker') : '';
    const script = `cd; ${command.replace(TOKEN, token.trim())}`;
    const outputs = await Promise.all(hosts.map((host) => host.sh(script)));
    return { stdout: outputs.join(''), stderr: '' };
  }

  #hostsOfStep(command: string): DebianHost[] {
    const [, place = 'host1'] = /# on (.*)/.exec(command) ?? [];
    const all = [...this.#hosts.values()];
    if (place === 'every host') return all;
    if (place === 'every other host') return all.filter((host) => host !== this.manager);
    return [this.host(place)];
  }
}

/** Returns the IDs of the containers that run on each host. */
export function containersOf(hosts: readonly DebianHost[]): Promise<string[]> {
  return Promise.all(hosts.map((host) => host.sh('docker ps --quiet | sort')));
}

/** Returns the output of a command that must fail. */
export function refusal(host: DebianHost, command: string): Promise<string> {
  return host.sh(`if ${command}; then exit 1; fi`);
}
