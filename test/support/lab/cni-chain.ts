import { once } from 'node:events';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { CniResult } from '../../../src/features/cni/calls/cni-result.ts';
import type { JsonObject } from '../../../src/features/cni/calls/json-fields.ts';
import { type LabAgent, WEFT } from './cluster.ts';
import type { Lab } from './lab.ts';

/** Folder of Debian's reference plugins. */
const REFERENCE_PLUGINS = '/usr/lib/cni';
/** Path of libcni's `cnitool`. `npm test -- --suite cni` sets the variable. */
const CNITOOL = process.env.WEFT_TEST_CNITOOL;

/** Network configuration list, as in section 1 of the CNI specification. */
export interface ConfigList {
  readonly cniVersion: string;
  readonly name: string;
  readonly plugins: readonly (JsonObject & { readonly type: string })[];
}

/** Parameters of an attachment. */
export interface CniContainer {
  /** Name of the container's network namespace. */
  readonly netns: string;
  readonly args?: string;
  readonly capabilityArgs?: JsonObject;
}

/**
 * Runs a configuration list on a lab host, as a container runtime does. Uses the real libcni if
 * `WEFT_TEST_CNITOOL` is set. Otherwise follows section 3 of the specification by itself.
 *
 * A failed command throws an error with the plugin's message.
 */
export class CniChain {
  readonly #lab: Lab;
  readonly #agent: LabAgent;
  readonly #list: ConfigList;
  readonly #folder: string;
  /** Result of each container's ADD. BOUNDED by the containers of a test. */
  readonly #results = new Map<string, CniResult>();

  /**
   * @param list - List whose `weft-cni` entry gets the socket of `agent`.
   * @param weft - Path of the `weft.mjs` whose plugin runs.
   */
  constructor(lab: Lab, agent: LabAgent, list: ConfigList, weft: string = WEFT) {
    this.#lab = lab;
    this.#agent = agent;
    const plugins = list.plugins.map((plugin) =>
      plugin.type === 'weft-cni' ? { ...plugin, socket: agent.socket } : plugin,
    );
    this.#list = { ...list, plugins };
    this.#folder = join(lab.folder, `${agent.host.name}-cni-${list.name}`);
    mkdirSync(join(this.#folder, 'lib'), { recursive: true });
    writeFileSync(join(this.#folder, 'list.conflist'), JSON.stringify(this.#list));
    const program = `'${process.execPath}' '${dirname(weft)}/weft-cni.mjs'`;
    writeFileSync(join(this.#folder, 'weft-cni'), `#!/bin/sh\nexec ${program}\n`, { mode: 0o755 });
  }

  async add(container: CniContainer): Promise<CniResult> {
    const result: CniResult = JSON.parse(await this.#runList('ADD', container));
    this.#results.set(container.netns, result);
    return result;
  }

  async check(container: CniContainer): Promise<void> {
    await this.#runList('CHECK', container);
  }

  async del(container: CniContainer): Promise<void> {
    await this.#runList('DEL', container);
    this.#results.delete(container.netns);
  }

  async status(): Promise<void> {
    await this.#runList('STATUS');
  }

  /** Runs a GC without any valid attachment, as a runtime that has lost its records does. */
  async forgetAll(): Promise<void> {
    // libcni would send a DEL for each attachment in its cache.
    rmSync(join(this.#folder, 'lib/cni'), { recursive: true, force: true });
    await this.#runList('GC');
  }

  /** Runs a GC with a list of valid attachments. cnitool cannot pass such a list. */
  async keepOnly(containerID: string): Promise<void> {
    const keys = { 'cni.dev/valid-attachments': [{ containerID, ifname: 'eth0' }] };
    for (const plugin of this.#list.plugins) await this.#runPlugin('GC', { ...plugin, ...keys });
  }

  async #runList(command: string, container?: CniContainer): Promise<string> {
    if (CNITOOL !== undefined) return await this.#runCnitool(CNITOOL, command, container);
    const { plugins } = this.#list;
    let prevResult = command === 'ADD' ? undefined : this.#results.get(container?.netns ?? '');
    let output = '';
    for (const plugin of command === 'DEL' ? plugins.toReversed() : plugins) {
      const runtimeConfig = Object.fromEntries(
        Object.entries(container?.capabilityArgs ?? {}).filter(([name]) =>
          Object.hasOwn(plugin.capabilities ?? {}, name),
        ),
      );
      output = await this.#runPlugin(command, { ...plugin, runtimeConfig, prevResult }, container);
      if (command === 'ADD') prevResult = JSON.parse(output);
    }
    return output;
  }

  #runPlugin(command: string, plugin: JsonObject, container?: CniContainer): Promise<string> {
    const { cniVersion, name } = this.#list;
    const folder = plugin.type === 'weft-cni' ? this.#folder : REFERENCE_PLUGINS;
    const attachment = container && {
      CNI_CONTAINERID: container.netns,
      CNI_NETNS: `/run/netns/${container.netns}`,
      CNI_IFNAME: 'eth0',
      CNI_ARGS: container.args,
    };
    const env = { CNI_COMMAND: command, ...attachment };
    return this.#run([`${folder}/${plugin.type}`], env, { ...plugin, cniVersion, name });
  }

  #runCnitool(cnitool: string, command: string, container?: CniContainer): Promise<string> {
    const args = [command.toLowerCase(), this.#list.name, `/run/netns/${container?.netns}`];
    // libcni caches results in /var/lib/cni, which must not be the real host's folder.
    const script = 'mount --bind "$NETCONFPATH/lib" /var/lib && exec "$@"';
    return this.#run(['unshare', '--mount', 'sh', '-c', script, 'sh', cnitool, ...args], {
      NETCONFPATH: this.#folder,
      CNI_ARGS: container?.args,
      CAP_ARGS: JSON.stringify(container?.capabilityArgs),
    });
  }

  async #run(argv: string[], variables: NodeJS.ProcessEnv, input?: JsonObject): Promise<string> {
    const env = { ...process.env, CNI_PATH: `${this.#folder}:${REFERENCE_PLUGINS}`, ...variables };
    const child = this.#lab.spawn(this.#agent.host, argv, { env });
    child.stdin?.end(JSON.stringify(input));
    const [stdout = '', stderr] = await Promise.all(
      [child.stdout, child.stderr].map(async (stream) => (stream ? await text(stream) : '')),
    );
    if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
    if (child.exitCode !== 0) throw new Error(`${stdout}${stderr}`);
    return stdout;
  }
}
