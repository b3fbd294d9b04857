import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { formatMac } from '../../../src/core/net/address.ts';
import { uniqueHex } from '../unique.ts';
import { type Crash, isCrash, reportCrash, withCoreFile } from './agent-crash.ts';
import { recordLog, withStallProbe } from './agent-record.ts';
import { processesIn, removeControlGroups, unmountBelow } from './leftovers.ts';
import { withTunedV8 } from './tuned-v8.ts';

const run = promisify(execFile);

/** Output of a command that ran on a lab host. */
export interface Output {
  readonly stdout: string;
  readonly stderr: string;
}

/** Lab host: a network namespace with `eth0` on the underlay. */
export interface LabHost {
  readonly name: string;
  /** Name of the network namespace. */
  readonly netns: string;
  /** Address at which the other hosts reach `eth0`: IPv4, or IPv6 in a lab without IPv4. */
  readonly address: string;
  /** Address of `eth0`, if a router translates {@link address} to it. */
  readonly localAddress?: string;
  /** Router of the host's site, and its inner address. A host in a site has no IPv6. */
  readonly router?: LabHost;
  readonly gateway?: string;
  /** IPv6 address of `eth0`. */
  readonly address6: string;
}

const UNDERLAY_PREFIX = '172.30.0';
const UNDERLAY_PREFIX6 = 'fd30:0:0:30';
/** Locally administered MAC. The kernel would draw MACs, and thus link-local addresses. */
const FIRST_MAC = 0x0600_001a_b001;
/** Minimum MTU of an IPv6 link (RFC 8200 section 5). */
const IPV6_MTU_MIN = 1280;

/** Length of the queue before a delayed cable, which holds the bursts of a TCP stream. */
const TAP_QUEUE_FRAMES = 10_000;

/** Number of characters of an agent's log in the report of its crash. */
const CRASH_LOG_CHARS = 4_000;

export interface LabOptions {
  /** True if hosts get IPv4 addresses in addition to IPv6 addresses. True by default. */
  readonly ipv4?: boolean;
  /** False for a test that judges an agent's memory or pauses, and so needs V8's defaults. */
  readonly tunesV8?: boolean;
  /**
   * True to give each agent its own session, like each task. With autogroups (sched(7)), all agents
   * together otherwise get the CPU share of one task.
   */
  readonly separatesAgents?: boolean;
}

/**
 * Test network whose hosts are network namespaces, joined by a bridge in a separate namespace.
 * {@link Lab.close} removes all resources and processes of the lab. Names start with
 * {@link Lab.prefix}, so concurrent labs do not collide.
 */
export class Lab {
  /**
   * Name prefix of the form `weft-xxxxxx-`. Agents in this lab must use the prefix for their
   * namespaces too.
   */
  readonly prefix: string = `weft-${uniqueHex(3)}-`;
  /** Temporary directory for the state of the lab's processes. */
  readonly folder: string = mkdtempSync(join(tmpdir(), 'weft-lab-'));
  readonly hosts: LabHost[] = [];
  readonly #hasIpv4: boolean;
  readonly #tunesV8: boolean;
  readonly #separatesAgents: boolean;
  readonly #children = new Set<ChildProcess>();
  /** Bridges by port, for the ports that are not on the underlay's bridge. */
  readonly #bridges = new Map<string, string>();
  readonly #crashes: Crash[] = [];
  readonly #exitHook = (): void => {
    for (const report of this.#removeNow()) {
      console.error(report);
      process.exitCode = 1;
    }
  };
  /** Signal handler that exits the process normally, so the exit hook cleans up the lab. */
  readonly #signalHook = (): void => process.exit(1);
  #nextHost = 1;
  #nextMac = FIRST_MAC;

  constructor({ ipv4 = true, tunesV8 = true, separatesAgents = false }: LabOptions = {}) {
    this.#hasIpv4 = ipv4;
    this.#tunesV8 = tunesV8;
    this.#separatesAgents = separatesAgents;
    process.once('exit', this.#exitHook);
    for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, this.#signalHook);
    this.#batch([`netns add ${this.#switch}`]);
    this.#batch(['link add br0 type bridge', 'link set br0 up', 'link set lo up'], this.#switch);
  }

  get #switch(): string {
    return `${this.prefix}sw`;
  }

  /**
   * Adds a host to the underlay.
   *
   * @param name - Short host name, which becomes part of the namespace's name.
   * @param mtu - MTU of the underlay interface in bytes. Below 1280, the interface has no IPv6.
   */
  addHost(name: string, mtu = 1500): LabHost {
    const index = this.#nextHost++;
    const address4 = `${UNDERLAY_PREFIX}.${index}`;
    const address6 = `${UNDERLAY_PREFIX6}::${index.toString(16)}`;
    const host = {
      name,
      netns: `${this.prefix}${name}`,
      address: this.#hasIpv4 ? address4 : address6,
      address6,
    };
    this.#batch([
      `netns add ${host.netns}`,
      `link add eth0 address ${this.#newMac()} netns ${host.netns} type veth peer name p${index} netns ${this.#switch}`,
    ]);
    this.#batch([`link set p${index} mtu ${mtu} master br0 up`], this.#switch);
    const addresses = [
      ...(this.#hasIpv4 ? [`addr add ${address4}/24 dev eth0`] : []),
      ...(mtu >= IPV6_MTU_MIN ? [`addr add ${address6}/64 dev eth0 nodad`] : []),
    ];
    const up = [`link set eth0 mtu ${mtu} up`, 'link set lo up'];
    this.#batch([...up, ...addresses], host.netns);
    this.hosts.push(host);
    return host;
  }

  /** Sets a host's underlay link down or up, like pulling or plugging in its cable. */
  setLink(host: LabHost, up: boolean): void {
    this.#batch([`link set ${this.#portOf(host)} ${up ? 'up' : 'down'}`], this.#switch);
  }

  /** Adds a bridge beside the underlay's, and connects it to a new interface `name` of `router`. */
  addSegment(name: string, router: LabHost): void {
    const link = `link add to-${name} type veth peer name ${name} address ${this.#newMac()} netns ${router.netns}`;
    const bridge = [`link add ${name} up type bridge`, `link set to-${name} master ${name} up`];
    this.#batch([link, ...bridge], this.#switch);
  }

  /** Moves a host's cable to the bridge of a segment. */
  plug(host: LabHost, segment: string): void {
    this.#bridges.set(this.#portOf(host), segment);
    this.#batch([`link set ${this.#portOf(host)} master ${segment}`], this.#switch);
  }

  /**
   * Delays each frame on a host's cable by `delayMs`, in both directions, and loses `lossPercent` of
   * them. Uses vde's wirefilter, because not every kernel has netem.
   */
  async impair(host: LabHost, delayMs: number, lossPercent = 0): Promise<void> {
    const port = this.#portOf(host);
    const [near, far, segment] = [`${port}-near`, `${port}-far`, `${port}-cable`];
    const taps = [near, far].flatMap((tap) => [
      `tuntap add ${tap} mode tap`,
      `link set ${tap} txqueuelen ${TAP_QUEUE_FRAMES} up`,
    ]);
    const bridges = [`link set ${near} master ${segment}`, `link set ${far} master br0`];
    this.#batch([...taps, `link add ${segment} up type bridge`, ...bridges], this.#switch);
    this.plug(host, segment);
    const hub = join(this.folder, port);
    // A real cable does not stall on a busy machine.
    const start = (...command: string[]) =>
      this.spawn(this.#switch, ['nice', '-n', '-20', ...command]);
    // Both programs exit at the end of their input, so it stays open.
    start('vde_switch', '--hub', '--tap', near, '--sock', hub);
    await this.exec(this.#switch, ['sh', '-c', `until [ -S ${hub}/ctl ]; do sleep 0.02; done`]);
    const filter = ['-v', `${hub}:tap://${far}`, '-d', `${delayMs}`, '-l', `${lossPercent}`];
    start('wirefilter', ...filter);
    const isForwarding = `bridge link show dev ${far} | grep -q 'state forwarding'`;
    await this.exec(this.#switch, ['sh', '-c', `until ${isForwarding}; do sleep 0.02; done`]);
  }

  #newMac(): string {
    return formatMac(this.#nextMac++);
  }

  #portOf({ netns }: LabHost): string {
    return `p${this.hosts.findIndex((host) => host.netns === netns) + 1}`;
  }

  /** Partitions the underlay so that `hosts` reach only each other, until {@link Lab.mend}. */
  cut(hosts: readonly LabHost[]): void {
    const moves = hosts.map((host) => `link set ${this.#portOf(host)} master br1`);
    this.#batch(['link add br1 type bridge', 'link set br1 up', ...moves], this.#switch);
  }

  /** Heals the partition that {@link Lab.cut} created. */
  mend(): void {
    const ports = this.hosts.map((host) => this.#portOf(host));
    const moves = ports.map(
      (port) => `link set ${port} master ${this.#bridges.get(port) ?? 'br0'}`,
    );
    this.#batch([...moves, 'link del br1'], this.#switch);
  }

  /**
   * Runs a command on a host and waits for it to exit.
   *
   * @throws {Error} with the command's stderr if the command fails
   */
  async exec(
    netns: string | LabHost,
    command: readonly string[],
    timeoutMs = 60_000,
  ): Promise<Output> {
    const [file, ...args] = inNamespace(netns, command);
    return await run(file, args, { timeout: timeoutMs, maxBuffer: 64 * 1024 * 1024 });
  }

  /** Starts a command on a host. Closing the lab kills the command if it still runs. */
  spawn(
    netns: string | LabHost,
    command: readonly string[],
    options: {
      readonly env?: NodeJS.ProcessEnv;
      readonly stdio?: 'pipe' | 'ignore' | 'inherit';
    } = {},
  ): ChildProcess {
    const [file, ...args] = inNamespace(netns, savingCompileCache(command));
    const child = spawn(file, args, {
      stdio: options.stdio ?? 'pipe',
      env: options.env ?? process.env,
    });
    this.#children.add(child);
    child.once('exit', () => this.#children.delete(child));
    return child;
  }

  /**
   * Starts a weft agent on a host, like {@link Lab.spawn}. If the agent crashes, its core file is
   * kept and {@link Lab.close} fails.
   */
  spawnAgent(
    host: LabHost,
    command: readonly string[],
    env: NodeJS.ProcessEnv = process.env,
  ): ChildProcess {
    const directory = mkdtempSync(join(this.folder, 'agent-'));
    const flagged = withStallProbe(host.netns, this.#tunesV8 ? withTunedV8(command) : command);
    const session = this.#separatesAgents ? ['setsid'] : [];
    const child = this.spawn(host, [...session, ...withCoreFile(flagged, directory)], { env });
    let log = '';
    child.stderr?.on('data', (chunk) => {
      recordLog(host.netns, String(chunk));
      log = (log + String(chunk)).slice(-CRASH_LOG_CHARS);
    });
    child.once('exit', (_, signal) => {
      if (isCrash(signal)) this.#crashes.push({ host: host.name, signal, directory, log });
    });
    return child;
  }

  /** Runs several `ip` commands, in `netns` if given. */
  ip(commands: readonly string[], netns?: string | LabHost): void {
    this.#batch(commands, typeof netns === 'object' ? netns.netns : netns);
  }

  /** Runs one `bridge` command in `netns`. */
  bridge(netns: string, args: readonly string[]): void {
    execFileSync('bridge', ['-n', netns, ...args], { stdio: ['ignore', 'pipe', 'pipe'] });
  }

  /** Returns the IDs of the processes in a network namespace. */
  pids(netns: string | LabHost): readonly number[] {
    return processesIn([typeof netns === 'object' ? netns.netns : netns]);
  }

  /**
   * Kills all processes of the lab and removes its namespaces and files.
   *
   * @throws {Error} with the stacks if an agent has crashed
   */
  async close(): Promise<void> {
    const children = [...this.#children].filter((child) => child.exitCode === null);
    const ended = children.map((child) => once(child, 'exit'));
    this.#killAll();
    await Promise.all(ended);
    const reports = this.#removeNow();
    process.removeListener('exit', this.#exitHook);
    for (const signal of ['SIGINT', 'SIGTERM']) process.removeListener(signal, this.#signalHook);
    if (reports.length === 0) return;
    // tap joins the lines of a message, but prints other properties as they are.
    throw Object.assign(new Error('An agent has crashed'), { crashes: reports.join('\n\n') });
  }

  /** @returns the report of each crash of an agent */
  #removeNow(): readonly string[] {
    this.#killAll();
    const reports = this.#crashes.splice(0).map(reportCrash);
    const deletions = this.#namespaces().map((netns) => `netns delete ${netns}\n`);
    execFileSync('ip', ['-force', '-batch', '-'], { input: deletions.join('') });
    removeControlGroups(this.prefix);
    unmountBelow(this.folder);
    rmSync(this.folder, { recursive: true, force: true });
    return reports;
  }

  #namespaces(): string[] {
    return readdirSync('/run/netns').filter((name) => name.startsWith(this.prefix));
  }

  #killAll(): void {
    for (const child of this.#children) child.kill('SIGKILL');
    for (const pid of processesIn(this.#namespaces())) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch {
        // The process has already exited.
      }
    }
  }

  #batch(commands: readonly string[], netns?: string): void {
    const file = join(this.folder, 'ip.batch');
    writeFileSync(file, `${commands.join('\n')}\n`);
    const where = netns === undefined ? [] : ['-n', netns];
    execFileSync('ip', [...where, '-batch', file], { stdio: ['ignore', 'pipe', 'pipe'] });
  }
}

/**
 * Makes a TypeScript program save Node's compile cache while it runs. Node does that only at a
 * normal exit, but labs kill their programs, and stripping the types doubles each start.
 */
function savingCompileCache(command: readonly string[]): readonly string[] {
  const [program, script = ''] = command;
  if (program !== process.execPath || !script.endsWith('.ts')) return command;
  const save = "setTimeout(process.getBuiltinModule('module').flushCompileCache,500).unref()";
  return [program, `--import=data:text/javascript,${save}`, ...command.slice(1)];
}

/**
 * Returns the command line that runs `command` in a network namespace, without entering other
 * namespaces. Unsets NODE_OPTIONS, through which the tap test runner hooks into child processes, so
 * agents run as in production. No lab host needs the machine's extra CAs, which are slow to load.
 */
export function inNamespace(
  netns: string | LabHost,
  command: readonly string[],
): [string, ...string[]] {
  const name = typeof netns === 'object' ? netns.netns : netns;
  const net = `--net=/run/netns/${name}`;
  return [
    'nsenter',
    net,
    '--',
    'env',
    '-u',
    'NODE_OPTIONS',
    '-u',
    'NODE_EXTRA_CA_CERTS',
    ...command,
  ];
}

/** Checks whether this process runs as root, which a lab needs to create network namespaces. */
export function canMakeLab(): boolean {
  return process.geteuid?.() === 0;
}
