// Runs the programs of a simulated run: the client of the real runs, and a model of server.c.
import type { Bed, Programs } from '../faults/bed.ts';
import type { ClientSockets } from '../faults/client-flows.ts';
import { OUTSIDE } from '../faults/plan.ts';
import { type Orders, type Pace, Traffic } from '../faults/traffic.ts';
import { SERVER_PORT } from '../faults/workload.ts';
import type { Segment } from './guest-frames.ts';
import { GuestStack } from './guest-stack.ts';
import { reversed, type TcpSocket } from './guest-tcp.ts';
import { type HostKernel, type Namespace, ROUTED } from './host-kernel.ts';
import { type Link, Machine } from './machine.ts';
import { serveVersion, VERSION_SERVER } from './version-server.ts';
import type { Process } from './world.ts';

const PACE: Pace = { tickMs: 2_000, ticksPerRequest: 2, probeRounds: 1 };
/** Time in which Node loads the client. */
const CLIENT_LOAD_MS = [300, 600] as const;
const SOURCE_NUMBERS = [101, 102, 103, 104];
/** Times of server.c. */
const REPORT_MS = 1_000;
const WRITE_INTERVAL_MS = 200;
const LAST_WRITES = 15;

/** File of a local volume. Its writes are durable, as those of a database. */
export interface VolumeFile {
  marks: number;
  writer: Process | undefined;
}

/** Commands of the programs that do nothing. The second also ignores its stop signal. */
export const [IDLE, STUBBORN] = ['/idle', '/stubborn'];
/** Command of a program that prints lines and exits. Its arguments are `AFTER_MS CODE LINE…`. */
export const EXITING = '/exiting';
/** Command that no host has. */
export const MISSING = '/no/such/program';

export interface Launch {
  /** ID of the task. */
  readonly id: string;
  readonly argv: readonly string[];
  readonly env: readonly string[];
  readonly volume?: VolumeFile | undefined;
}

/** Running program of a task. */
export interface Program {
  readonly process: Process;
  /** Sends the stop signal. */
  terminate(): void;
  readonly output: string[];
  /** Exit code, once the process has ended. */
  exitCode: number | undefined;
}

/** Task that has been launched, as a test sees it. */
export interface Launched {
  readonly program: Program;
  readonly addresses: readonly string[];
  /** Returns sockets in the task's namespace, for a process. */
  socketsOf(process: Process): ClientSockets;
}

interface Started extends Launch {
  readonly program: Program;
  readonly namespace: Namespace;
  readonly variables: Readonly<Record<string, string>>;
}

export class SimPrograms implements Programs {
  readonly server = ['/server'];
  readonly client = ['/client'];
  readonly files = [];
  readonly floating = {};
  readonly outside: Machine;
  /** Tasks by their IDs. */
  readonly launched: Map<string, Launched> = new Map();
  readonly #outsideStack: GuestStack;
  readonly #journal: Bed['journal'];
  readonly #servers = new Map<string, () => void>();
  /** True while the outside host gets no answers. */
  isOutsideDeaf = false;
  #orders: Orders | undefined;
  #stopOutside = (): void => {};

  constructor(link: Link, journal: Bed['journal']) {
    this.#journal = journal;
    this.outside = new Machine(link, OUTSIDE, SOURCE_NUMBERS[0]!);
    const { outside } = this;
    const stack = new GuestStack(outside.kernel, {
      sourceFor: () => outside.address,
      send: (segment) => outside.send(segment.destination, ROUTED, segment),
    });
    outside.ports.set(ROUTED, (segment: Segment) => this.isOutsideDeaf || stack.receive(segment));
    this.#outsideStack = stack;
  }

  async prepare(): Promise<Orders['sources']> {
    const { outside } = this;
    const like = (own: string) => SOURCE_NUMBERS.map((number) => own.replace(/\d+$/, `${number}`));
    const sources = { 4: like(outside.address), 6: like(outside.address6) };
    for (const address of Object.values(sources).flat())
      outside.link.machines.set(address, outside);
    return sources;
  }

  order(orders: Orders): void {
    this.#orders = orders;
  }

  outsideSockets(process: Process): ClientSockets {
    return this.#outsideStack.socketsOf(process, async (name) => [name]);
  }

  startOutside(): void {
    const program = programOf(this.outside, this.#outsideStack);
    const sockets = this.outsideSockets(program.process);
    this.#runClient(program, sockets, { TASK: OUTSIDE, SERVICE: OUTSIDE, NODE: OUTSIDE });
    this.#stopOutside = () => program.terminate();
  }

  stopOutside(): void {
    this.#stopOutside();
  }

  async serviceAt(): Promise<never> {
    throw new Error('Cannot ask the HTTP proxy: the simulation has none');
  }

  servers(): ReadonlyMap<string, () => void> {
    return new Map(this.#servers);
  }

  launch({ machine, dns }: HostKernel, namespace: Namespace, launch: Launch): Program {
    const variables = Object.fromEntries(launch.env.map((text) => text.split('=')));
    const program = programOf(machine, namespace.stack);
    const { stack, gateways, addresses } = namespace;
    const socketsOf = (process: Process) =>
      stack.socketsOf(process, (name, family) =>
        dns.resolve(gateways[0]!, addresses[0]!, name, family),
      );
    this.launched.set(launch.id, { program, addresses, socketsOf });
    const [command, ...args] = launch.argv;
    if (command === this.client[0]) this.#runClient(program, socketsOf(program.process), variables);
    else if (command === this.server[0])
      this.#runServer({ ...launch, program, namespace, variables });
    else if (command === EXITING) printAndExit(program, args);
    else if (command === VERSION_SERVER)
      serveVersion(program.process, stack, args, variables.VERSION ?? 'none');
    if (command === IDLE || command === EXITING || command === VERSION_SERVER)
      program.terminate = () => exit(program, 143);
    return program;
  }

  #runClient(program: Program, sockets: ClientSockets, variables: Started['variables']): void {
    const { TASK: client = '', SERVICE: service = '', NODE: node = '' } = variables;
    const journal = this.#journal;
    const traffic = new Traffic({ client, sockets, journal }, () => this.#orders!, PACE);
    const run = () => traffic.prepare(service, node).then(() => traffic.run());
    program.process.after(program.process.world.between(...CLIENT_LOAD_MS), run);
    program.terminate = () =>
      program.process.after(0, () => {
        traffic.signalled();
        exit(program, 0);
      });
  }

  #runServer(started: Started): void {
    const { program, id: task, variables, argv, volume } = started;
    const { process } = program;
    const { SLOT: slot = '', SERVICE: service = '', NODE: node = '' } = variables;
    this.#servers.set(task, () => process.kill());
    process.atExit.add(() => this.#servers.delete(task));
    this.#journal.record({ kind: 'started', task, slot, service, node });
    let writesLeft = Number.POSITIVE_INFINITY;
    const write = (file: VolumeFile): void => {
      this.#journal.record({ kind: 'write', task, marks: ++file.marks });
      if (--writesLeft === 0) exit(program, 0);
      else process.after(WRITE_INTERVAL_MS, () => write(file));
    };
    if (volume !== undefined) {
      const isShared = volume.writer?.isDead === false;
      if (!isShared) volume.writer = process;
      this.#journal.record({ kind: 'volume', task, earlier: volume.marks, isShared });
      process.after(0, () => write(volume));
    }
    const listening = process.after(Number(argv[2]), () => this.#listen(started));
    program.terminate = () =>
      process.after(0, () => {
        if (writesLeft <= LAST_WRITES) return;
        this.#journal.record({ kind: 'signalled', task });
        listening.cancel();
        writesLeft = LAST_WRITES;
        if (volume === undefined) exit(program, 0);
      });
  }

  #listen({ program, namespace, id: task, argv }: Started): void {
    const { stack, addresses } = namespace;
    const journal = this.#journal;
    const answerTo = (message: string): string => {
      const [, client = '', sentMs] = message.split(' ');
      if (argv[3]) journal.record({ kind: 'arrival', task, client, sentMs: Number(sentMs) });
      return `${task} ${message}`;
    };
    const open = new Set<TcpSocket>();
    stack.listeners.set(SERVER_PORT, (socket) => {
      const close = (): void => {
        open.delete(socket);
        socket.destroy();
      };
      open.add(socket);
      socket.on('data', (message) => socket.write(answerTo(message)));
      socket.on('end', close).on('error', close);
    });
    stack.datagramPorts.set(SERVER_PORT, (datagram) =>
      stack.send({ ...datagram, ...reversed(datagram), data: answerTo(datagram.data) }),
    );
    journal.record({ kind: 'ready', task, addresses });
    const report = (reported: number): void => {
      const count = open.size;
      if (count !== reported) journal.record({ kind: 'sockets', task, count });
      program.process.after(REPORT_MS, () => report(count));
    };
    report(0);
  }
}

function programOf(machine: Machine, stack: GuestStack): Program {
  const program: Program = {
    process: machine.spawn(),
    terminate() {},
    output: [],
    exitCode: undefined,
  };
  program.process.atExit.add(() => {
    if (stack.kernel.isDead) return;
    program.exitCode ??= 137;
    stack.closeAll();
  });
  return program;
}

function exit(program: Program, exitCode: number): void {
  program.exitCode = exitCode;
  program.process.kill();
}

function printAndExit(program: Program, [afterMs, code, ...lines]: readonly string[]): void {
  program.output.push(...lines);
  program.process.after(Number(afterMs), () => exit(program, Number(code)));
}

/** Resolves in the calling process when a program has ended. */
export function untilEnded({ process }: Program): Promise<void> {
  const caller = process.world.current;
  return new Promise((resolve) => {
    if (process.isDead) resolve();
    else process.atExit.add(() => caller.after(1, resolve));
  });
}

/** Sends the stop signal, and SIGKILL after the grace period. */
export async function stopProgram(program: Program, graceMs: number): Promise<void> {
  program.terminate();
  const timer = setTimeout(() => program.process.kill(), graceMs);
  await untilEnded(program);
  clearTimeout(timer);
}
