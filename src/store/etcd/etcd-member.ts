import { readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { text as textOf } from 'node:stream/consumers';
import { backoffMs } from '../../core/backoff.ts';
import type { Log } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';
import { sendRequest } from '../../io/http/http-request.ts';
import { SYSTEM_CLOCK, systemScope } from '../../io/system.ts';
import {
  type EtcdPlaces,
  type EtcdProgram,
  MemberProgram,
  programForNewMember,
} from './etcd-program.ts';
import { classifyExit, MemberError } from './member-error.ts';
import { MEMBER_FLAGS, type MemberStart, memberFlags } from './member-flags.ts';
import { MemberProcess } from './member-process.ts';
import { type EtcdVersion, MemberVersion, parseVersion } from './member-version.ts';
import {
  CLIENT_SOCKET,
  hasSockets,
  makeSocketDirectory,
  peerSocket,
  SOCKETS_INTERVAL_MS,
} from './peer-socket.ts';

/** Timeout for a running etcd to respond. It may have started only a moment ago. */
const ADOPTION_MS = 10_000;
/** Timeout for a new etcd to respond. It loads its data, or tries each peer for up to 10 s. */
const START_MS = 120_000;
/** Time in which a joining etcd is started again. One lost SYN can make it give up. */
const JOIN_MS = 15_000;
const ANSWER_TIMEOUT_MS = 1_000;
const ANSWER_INTERVAL_MS = 20;
/** Minimum and maximum delay between restarts of an etcd process that keeps exiting. */
const RESTART_MS_MIN = 250;
const RESTART_MS_MAX = 30_000;

export interface MemberPlace {
  /** Directory reserved for the etcd member's data, log file and PID file. */
  readonly dataDirectory: string;
  /** Directory of the Unix sockets, including the tunnels to other members. Only for root. */
  readonly socketDirectory: string;
  /** Name of the etcd member. All member names have the same length. */
  readonly name: string;
}

export interface MemberOptions extends MemberPlace {
  readonly start: MemberStart;
  readonly log: Log;
  /**
   * Called when this host's etcd member exits permanently, because it was removed or its data is
   * lost. The caller should delete the member's files only after another manager invites this host
   * to rejoin. Until then, those files may be the only copy of the cluster state.
   */
  readonly onLost: (error: MemberError) => void;
  /** Ends the supervision as {@link EtcdMember.release} does, even during startup. */
  readonly signal?: AbortSignal;
  /** Programs to choose from, instead of the installed ones. */
  readonly places?: EtcdPlaces;
}

/**
 * Supervisor of this host's member of the managed etcd. The etcd process listens only on Unix
 * sockets, outlives the agent, and is restarted when it exits.
 *
 * etcd exits on a full disk and resumes soon after space is freed. For a full database, see
 * `clearSpaceAlarm`.
 */
export class EtcdMember {
  readonly #options: MemberOptions;
  readonly #process: MemberProcess;
  readonly #program: MemberProgram;
  readonly #version: MemberVersion;
  /** Lasts as long as the supervision. */
  readonly #scope: Scope;

  /**
   * Adopts the etcd process of an earlier agent, or starts a new process. Resolves when etcd has
   * loaded its data and listens, with or without a leader.
   *
   * @throws {RangeError} if `socketDirectory` is too long for a Unix socket address
   * @throws {MemberError} if etcd cannot be started
   */
  static async start(options: MemberOptions): Promise<EtcdMember> {
    const member = new EtcdMember(options);
    await member.#start();
    return member;
  }

  private constructor(options: MemberOptions) {
    this.#options = options;
    this.#process = new MemberProcess(options.dataDirectory);
    this.#program = new MemberProgram(options.dataDirectory, options.places);
    this.#version = new MemberVersion(
      options.dataDirectory,
      this.#process.dataDirectory,
      options.log,
    );
    this.#scope = systemScope(options.log);
    const { signal } = options;
    if (signal?.aborted === true) void this.release();
    signal?.addEventListener('abort', () => void this.release());
  }

  /** URL of the Unix socket on which the etcd member serves clients. */
  get endpoint(): string {
    return `unix:${join(this.#options.socketDirectory, CLIENT_SOCKET)}`;
  }

  /** Returns the PID of etcd, or undefined if etcd is not running. */
  async pid(): Promise<number | undefined> {
    return (await this.#process.find())?.pid;
  }

  /** Returns the lowest minor version among all members, or undefined if etcd does not tell it. */
  async clusterVersion(): Promise<EtcdVersion | undefined> {
    const version = await this.#askVersion('etcdcluster');
    return version && { minor: version.minor, patch: undefined };
  }

  /** Stops supervising etcd and leaves the process running. */
  async release(): Promise<void> {
    await this.#scope.close();
  }

  /** Stops etcd. If the member is the Raft leader, etcd transfers leadership first. */
  async stop(): Promise<void> {
    await this.release();
    await this.#process.stop();
  }

  async #start(): Promise<void> {
    const { start } = this.#options;
    if (start.kind === 'force-new' || !(await this.#adopt())) {
      await this.#process.stop();
      await this.#launchUntilJoined(start);
    }
    const supervision = this.#supervise();
    this.#scope.defer(() => supervision);
  }

  /** Adopts a running etcd process. Returns false if none runs or the process needs a restart. */
  async #adopt(): Promise<boolean> {
    const { log } = this.#options;
    const identity = await this.#process.find(log);
    if (identity === undefined) return false;
    const { pid } = identity;
    if (!(await this.#process.isCurrent(identity, MEMBER_FLAGS))) {
      const installed = (await this.#program.find())?.version;
      const refusal = await this.#version.refusal(installed, await this.#askVersion('etcdserver'));
      if (refusal === undefined) {
        log.info({ pid }, 'restarting etcd: its binary or flags have changed');
        return false;
      }
      log.error({ pid, refusal }, 'installed etcd is incompatible: keeping the running version');
    }
    const ended = this.#process.ended(this.#scope.signal);
    const isAnswering = await this.#answers(ended, ADOPTION_MS);
    if (this.#scope.isClosed) return true; // Supervision has ended: do not restart etcd.
    if (isAnswering && !(await this.#version.isNoted())) {
      await this.#version.note(await this.#askVersion('etcdserver'));
    }
    if (!isAnswering) log.warn({ pid }, 'restarting etcd: it does not respond');
    return isAnswering;
  }

  async #launchUntilJoined(start: MemberStart): Promise<void> {
    const untilMs = SYSTEM_CLOCK.nowMs() + JOIN_MS;
    do {
      try {
        return await this.#launch(start);
      } catch (error) {
        const isAlone = error instanceof MemberError && error.detail.code === 'PEERS_UNREACHABLE';
        if (!isAlone || SYSTEM_CLOCK.nowMs() >= untilMs) throw error;
      }
      await this.#scope.pause(RESTART_MS_MIN);
    } while (!this.#scope.isClosed);
  }

  /** Starts etcd and waits for its response. Throws a `MemberError` if it exits or is silent. */
  async #launch(start: MemberStart): Promise<void> {
    const { name, socketDirectory } = this.#options;
    const { dataDirectory } = this.#process;
    await makeSocketDirectory(socketDirectory, name);
    const { path, version } = await this.#chooseProgram(start);
    // After being killed, etcd replaces its stale peer socket, but not its client socket.
    await rm(join(socketDirectory, CLIENT_SOCKET), { force: true });
    const flags = [...memberFlags(name, dataDirectory, start), ...MEMBER_FLAGS];
    const { ended } = await this.#process.start(socketDirectory, [path, ...flags]);
    if (await this.#answers(ended, START_MS)) return await this.#version.note(version);
    if (this.#scope.isClosed) return;
    if ((await this.#process.find()) !== undefined) {
      await this.#process.stop();
      const reason = `it does not answer within ${START_MS / 1_000} s`;
      throw new MemberError({ code: 'MEMBER_FAILED', reason });
    }
    throw new MemberError(classifyExit(await this.#process.readLog()));
  }

  /** Chooses and records the program. Throws a `MemberError` if none may run this member. */
  async #chooseProgram(start: MemberStart): Promise<EtcdProgram> {
    const { log, places } = this.#options;
    const { dataDirectory } = this.#process;
    if (!(await hasData(dataDirectory))) {
      if (start.kind === 'resume' || start.kind === 'force-new') {
        const reason = `there is none in ${dataDirectory}`;
        throw new MemberError({ code: 'MEMBER_DATA_LOST', reason });
      }
      const cluster = start.kind === 'join' ? start.cluster : undefined;
      const program = await programForNewMember(cluster, places);
      await this.#program.keep(program);
      log.info({ path: program.path }, 'starting a new etcd member');
      return program;
    }
    const program = await this.#program.find();
    if (program === undefined) throw new MemberError({ code: 'ETCD_MISSING' });
    const reason = await this.#version.refusal(program.version);
    if (reason !== undefined) throw new MemberError({ code: 'ETCD_UNFIT', reason });
    if (await this.#program.keep(program)) {
      log.warn({ path: program.path }, 'the etcd of this member was removed: using the other one');
    }
    return program;
  }

  /** Asks the running process for its own version or its cluster's. */
  async #askVersion(field: 'etcdserver' | 'etcdcluster'): Promise<EtcdVersion | undefined> {
    const { socketDirectory, name } = this.#options;
    const answer = await httpGet(join(socketDirectory, peerSocket(name)), '/version');
    return parseVersion(new RegExp(`"${field}":"([^"]*)"`).exec(answer ?? '')?.[1] ?? '');
  }

  /** Waits until etcd serves its peer socket. Returns false if it exits or the time is up. */
  async #answers(ended: Promise<void>, timeoutMs: number): Promise<boolean> {
    const { socketDirectory, name } = this.#options;
    const deadlineMs = SYSTEM_CLOCK.nowMs() + timeoutMs;
    let isOver = false;
    const over = ended.then(() => {
      isOver = true;
    });
    while (!isOver && !this.#scope.isClosed && SYSTEM_CLOCK.nowMs() < deadlineMs) {
      if (await isAnswered(join(socketDirectory, peerSocket(name)))) return true;
      await Promise.race([over, this.#scope.pause(ANSWER_INTERVAL_MS)]);
    }
    return false;
  }

  /** Waits until etcd exits. Stops it if its socket files are deleted, which locks clients out. */
  async #ended(): Promise<void> {
    const { socketDirectory: directory, name, log } = this.#options;
    const { signal } = this.#scope;
    const timer = setInterval(async () => {
      if (await hasSockets(directory, [CLIENT_SOCKET, peerSocket(name)])) return;
      clearInterval(timer);
      if (signal.aborted) return;
      log.warn({ directory }, 'restarting etcd: its sockets are missing');
      await this.#process.stop();
    }, SOCKETS_INTERVAL_MS).unref();
    await this.#process.favorUntilEnded(signal);
    clearInterval(timer);
  }

  /** Restarts etcd until supervision ends, or the member is removed or lost. Never rejects. */
  async #supervise(): Promise<void> {
    const { log, onLost } = this.#options;
    const { signal } = this.#scope;
    let restarts = 0;
    for (;;) {
      const startedAtMs = SYSTEM_CLOCK.nowMs();
      await this.#ended();
      if (signal.aborted) return;
      const reason = new MemberError(classifyExit(await this.#process.readLog()));
      if (isLost(reason)) return onLost(reason);
      if (SYSTEM_CLOCK.nowMs() - startedAtMs > RESTART_MS_MAX) restarts = 0;
      restarts += 1;
      const pauseMs = backoffMs([RESTART_MS_MIN, RESTART_MS_MAX], restarts);
      log.warn({ error: reason, pauseMs }, 'etcd has exited: restarting it');
      await this.#scope.pause(pauseMs);
      if (signal.aborted) return;
      try {
        await this.#launch({ kind: 'resume' });
      } catch (error) {
        if (error instanceof MemberError && isLost(error)) return onLost(error);
        const isUnfit = error instanceof MemberError && error.detail.code === 'ETCD_UNFIT';
        log[isUnfit ? 'error' : 'debug']({ error: String(error) }, 'etcd cannot be started yet');
      }
    }
  }
}

/** Stops a member and deletes its files. Stop the supervisor first, which would restart it. */
export async function eraseMember(place: MemberPlace): Promise<void> {
  const process = new MemberProcess(place.dataDirectory);
  await process.stop();
  await process.remove();
  for (const socket of [CLIENT_SOCKET, peerSocket(place.name)]) {
    await rm(join(place.socketDirectory, socket), { force: true });
  }
}

function isLost({ detail }: MemberError): boolean {
  return detail.code === 'MEMBER_REMOVED' || detail.code === 'MEMBER_DATA_LOST';
}

/** Checks for a write-ahead log, from which etcd resumes instead of bootstrapping. */
async function hasData(directory: string): Promise<boolean> {
  const names = await readdir(join(directory, 'member', 'wal')).catch(() => []);
  return names.some((name) => name.endsWith('.wal'));
}

/** Asks the peer socket for `/members`, which etcd serves with or without a leader. */
async function isAnswered(socketPath: string): Promise<boolean> {
  return (await httpGet(socketPath, '/members')) !== undefined;
}

/** Returns the body from a member's peer socket, or undefined on any failure. */
async function httpGet(socketPath: string, path: string): Promise<string | undefined> {
  try {
    const server = { kind: 'unix', path: socketPath } as const;
    const response = await sendRequest({
      server,
      method: 'GET',
      path,
      idleTimeoutMs: ANSWER_TIMEOUT_MS,
    });
    const text = await textOf(response);
    return response.statusCode === 200 ? text : undefined;
  } catch {
    return undefined;
  }
}
