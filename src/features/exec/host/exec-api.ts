// Docker's exec API for the tasks of all nodes: the four requests of a command, and the inspection
// of the container with which `docker exec` begins. `docker logs` inspects the container too, so
// its request for the log is refused here with the command to use instead.
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import * as z from 'zod';
import { errorText } from '../../../core/coded-error.ts';
import { type Infer, lazyObject } from '../../../core/schemas.ts';
import type { Diversion, RawReply, RequestHead } from '../../../io/docker/docker-proxy.ts';
import { hijack, readRawBody } from '../../../io/http/raw-exchange.ts';
import { withoutVersion } from '../../../manager/api/version-routing.ts';
import { requireFeature } from '../../../manager/objects/node-features.ts';
import { taskName } from '../../../manager/state/lookup.ts';
import type { TaskRecord } from '../../../manager/state/records.ts';
import type { ConnectionHooks, HostedPart, LocalManager } from '../../../node/hosted-part.ts';
import { STDERR, STDOUT } from '../../../protocol/docker/docker-frames.ts';
import type { TerminalSize } from '../../../protocol/docker/exec-command.ts';
import {
  httpStatusOf,
  ManagerError,
  malformed,
  notAvailable,
  preconditionFailed,
} from '../../../protocol/http/manager-error.ts';
import { parseDockerBody, parseValue } from '../../../protocol/http/request-body.ts';
import { PEER_ROUTES } from '../../../protocol/peer-routes.ts';
import type { ExecRequest } from '../../../protocol/session-protocol.ts';
import {
  cannotExec,
  execAction,
  findTaskAsContainer,
  requireExecNode,
} from '../manager/exec-targets.ts';
import { ExecConnections } from './exec-connections.ts';
import { RemoteExec } from './remote-exec.ts';

/** Maximum number of remembered commands. A new one replaces the oldest that does not run. */
const EXECS_MAX = 1_024;
const BODY_BYTES_MAX = 256 * 1024;
const ROUTE = /^\/(containers|exec)\/([\w.-]+)\/(\w+)$/;
const TASK_ROUTES = ['POST containers exec', 'GET containers json', 'GET containers logs'];

const lengthSchema = () => z.int().min(0).max(0xffff);
const sizeSchema = () => z.tuple([lengthSchema(), lengthSchema()]).nullish();
const createSchema = lazyObject(() => ({
  Cmd: z.array(z.string()).min(1, 'expected a command'),
  Env: z.array(z.string()).nullish(),
  User: z.string().nullish(),
  WorkingDir: z
    .string()
    .regex(/^(?:\/|$)/, 'expected an absolute path')
    .nullish(),
  AttachStdin: z.boolean().nullish(),
  AttachStdout: z.boolean().nullish(),
  AttachStderr: z.boolean().nullish(),
  Tty: z.boolean().nullish(),
  Privileged: z.boolean().nullish(),
  ConsoleSize: sizeSchema(),
}));
const startSchema = lazyObject(() => ({
  Detach: z.boolean().nullish(),
  ConsoleSize: sizeSchema(),
}));
const resizeSchema = lazyObject(() => ({ h: lengthSchema(), w: lengthSchema() }));

/** The side of `weft service exec` on the manager that the client calls. */
export const EXEC_API: HostedPart = { name: 'exec-api', serve: (manager) => new ExecApi(manager) };

class ExecApi implements ConnectionHooks {
  readonly #connections = new ExecConnections();
  readonly upgrades = [this.#connections];
  readonly #manager: LocalManager;
  /** Commands by ID, oldest first. The map is BOUNDED by {@link EXECS_MAX}. */
  readonly #execs = new Map<string, RemoteExec>();

  constructor(manager: LocalManager) {
    this.#manager = manager;
  }

  /** Takes the requests about tasks. A container of this host takes precedence over a task. */
  async divert(
    head: RequestHead,
    path: string,
    isInEngine: (container: string) => Promise<boolean>,
  ): Promise<Diversion | undefined> {
    const [, kind, name = '', action] = ROUTE.exec(withoutVersion(path)) ?? [];
    const route = `${head.method} ${kind} ${action}`;
    const exec = this.#execs.get(name);
    if (exec !== undefined) {
      if (route === 'GET exec json')
        return guard(() => ({ status: 200, json: inspect(name, exec) }));
      if (route === 'POST exec start') return guard((client) => this.#start(client, head, exec));
      if (route === 'POST exec resize') return guard(() => resize(head, exec));
    }
    const state = this.#manager.state();
    if (state === undefined || !TASK_ROUTES.includes(route)) return undefined;
    // A task's ID names no container in an inspection, where `docker inspect` must find the task.
    const byId = action === 'json' ? undefined : state.find('tasks', name);
    const task = byId ?? findTaskAsContainer(state, name);
    if (task === undefined) return undefined;
    const { containerId } = task.status;
    const isOwnName = name === taskName(task) || containerId?.startsWith(name) === true;
    if (task.nodeId === this.#manager.nodeId && containerId !== undefined && isOwnName)
      return undefined;
    if (byId === undefined && (await isInEngine(name).catch(() => false))) return undefined;
    if (action === 'exec') return guard((client) => this.#create(client, head, task));
    if (action === 'logs') return guard(() => refuseLogs(task));
    return guard(() => ({ status: 200, json: containerOf(task) }));
  }

  async #create(client: Socket, head: RequestHead, task: TaskRecord): Promise<RawReply> {
    const body = await this.#read(client, head, createSchema);
    if (body.Privileged) throw notAvailable(`Cannot ${execAction(task)} with Privileged`);
    const { state, leader } = this.#required(task);
    const { hostname } = requireExecNode(state, task).description;
    const leading = state.find('nodes', leader.nodeId ?? '');
    if (leading !== undefined) requireFeature([leading], 'exec', execAction(task));
    if (this.#execs.size >= EXECS_MAX) {
      const [oldest] = [...this.#execs].find(([, { state }]) => state !== 'running') ?? [];
      if (oldest === undefined) throw cannotExec(task, `this manager serves ${EXECS_MAX} commands`);
      this.#execs.delete(oldest);
    }
    const command = {
      argv: body.Cmd,
      env: body.Env ?? [],
      user: body.User || undefined,
      directory: body.WorkingDir || undefined,
      hasInput: body.AttachStdin === true,
      hasTerminal: body.Tty === true,
      size: sizeOf(body.ConsoleSize),
    };
    const outputs = [
      ...(body.AttachStdout ? [STDOUT] : []),
      ...(body.AttachStderr ? [STDERR] : []),
    ];
    const Id = randomBytes(32).toString('hex');
    this.#execs.set(Id, new RemoteExec({ task, hostname, command, outputs }));
    return { status: 201, json: { Id } };
  }

  async #start(client: Socket, head: RequestHead, exec: RemoteExec): Promise<RawReply | undefined> {
    const body = await this.#read(client, head, startSchema);
    const { task, command } = exec.plan;
    if (exec.state !== 'created') {
      throw preconditionFailed(`Cannot start a command that is ${exec.state}: create another one`);
    }
    const size = sizeOf(body.ConsoleSize);
    if (size !== undefined) exec.resize(size);
    const { leader } = this.#required(task);
    const scope = this.#manager.scope.child();
    const ask = (body: ExecRequest) => leader.send(PEER_ROUTES.ExecRequest, { body });
    const connecting = this.#connections.open(ask, exec.plan, scope);
    if (body.Detach) {
      const message = await exec.detach(connecting, scope);
      return message === undefined ? { status: 200 } : { status: 503, json: { message } };
    }
    hijack(client, head, !command.hasTerminal);
    await exec.attach(client, connecting, scope);
    return undefined;
  }

  async #read<S extends z.ZodType>(
    client: Socket,
    head: RequestHead,
    schema: S,
  ): Promise<z.output<S>> {
    const text = await readRawBody(client, head, BODY_BYTES_MAX);
    if (text === undefined) {
      throw malformed(
        `Cannot read the body: expected a complete one of up to ${BODY_BYTES_MAX} bytes`,
      );
    }
    return parseDockerBody(schema, text || '{}', this.#manager.scope.log, { isSecret: true });
  }

  #required(task: TaskRecord) {
    const [state, leader] = [this.#manager.state(), this.#manager.leader()];
    if (state && leader) return { state, leader };
    throw cannotExec(task, 'this manager is not ready');
  }
}

function guard(serve: (client: Socket) => RawReply | ReturnType<Diversion>): Diversion {
  return async (client) => {
    try {
      return await serve(client);
    } catch (error) {
      const status = error instanceof ManagerError ? httpStatusOf(error.detail) : 500;
      return { status, json: { message: errorText(error) } };
    }
  };
}

function refuseLogs(task: TaskRecord): never {
  const advice = `use "docker service logs ${task.id}"`;
  throw notAvailable(`Cannot read the log of ${taskName(task)} from this host's engine: ${advice}`);
}

function sizeOf(size: Infer<typeof startSchema>['ConsoleSize']): TerminalSize | undefined {
  return size ? { rows: size[0], columns: size[1] } : undefined;
}

function resize({ target }: RequestHead, exec: RemoteExec): RawReply {
  const query = new URLSearchParams(target.split('?')[1]);
  const numberOf = (name: string): number => Number(query.get(name) ?? Number.NaN);
  const { h, w } = parseValue(resizeSchema, { h: numberOf('h'), w: numberOf('w') });
  exec.resize({ rows: h, columns: w });
  return { status: 200 };
}

/** Returns Docker's `ExecInspectResponse`. */
function inspect(ID: string, { state, exitCode, plan }: RemoteExec): object {
  const { argv, user, hasTerminal, hasInput } = plan.command;
  const [entrypoint, ...rest] = argv;
  return {
    ID,
    Running: state === 'running',
    ExitCode: exitCode ?? null,
    ProcessConfig: { tty: hasTerminal, entrypoint, arguments: rest, privileged: false, user },
    OpenStdin: hasInput,
    OpenStdout: plan.outputs.includes(STDOUT),
    OpenStderr: plan.outputs.includes(STDERR),
    ContainerID: plan.task.status.containerId ?? plan.task.id,
    Pid: 0,
  };
}

/** Returns the part of Docker's `ContainerInspectResponse` that a manager knows. */
function containerOf(task: TaskRecord): object {
  const Labels = {
    'com.docker.swarm.node.id': task.nodeId,
    'com.docker.swarm.service.id': task.serviceId,
    'com.docker.swarm.service.name': task.serviceName,
    'com.docker.swarm.task.id': task.id,
    'com.docker.swarm.task.name': taskName(task),
  };
  return {
    Id: task.status.containerId ?? task.id,
    Name: `/${taskName(task)}`,
    State: { Status: 'running', Running: true },
    Config: { Image: task.spec.ContainerSpec.Image ?? '', Labels },
  };
}
