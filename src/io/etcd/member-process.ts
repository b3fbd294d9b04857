import { mkdir, open, readFile, readlink, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { readJsonFile } from '../json-file.ts';
import {
  findExecutable,
  isRunning,
  type ProcessIdentity,
  SYSTEM_PATH,
  signalProcess,
  spawnDetached,
} from '../process.ts';
import { SYSTEM_CLOCK } from '../system.ts';
import { MemberError } from './member-error.ts';

const SHELL = '/bin/sh';
/** A log takes at most twice as much, and a line: the full one is kept until the next one is full. */
const LOG_BYTES_MAX = 2_000_000;
/** Of the end of a log, when etcd has ended: that is where the reason is. */
const LOG_TAIL_CHARS = 64 * 1024;
/** How often a process is looked at, which may have been started by an earlier agent. */
const LIVENESS_INTERVAL_MS = 250;
/** etcd hands its leadership away before it ends, and gives up after 6.5 s (etcdserver/config.go, ReqTimeout). */
const STOP_TIMEOUT_MS = 10_000;
const STOP_INTERVAL_MS = 20;

/**
 * Starts etcd and keeps its log within bounds: etcd's own logs grow for ever, and it is killed by SIGPIPE when it
 * writes one into a pipe that nobody reads. Arguments: the directory of the files below, LOG_BYTES_MAX, the command.
 *
 * The file `process` is there before etcd is, so that an agent which is killed meanwhile leaves no etcd that the
 * next one does not know. Field 22 of a process's `stat` is its start time.
 */
const LAUNCH_SCRIPT = `umask 077
state=$1 max=$2
shift 2
note() {
  read -r boot </proc/sys/kernel/random/boot_id
  echo "{\\"pid\\":$1,\\"startTicks\\":\${22},\\"bootId\\":\\"$boot\\"}" >"$state/process.new" &&
    mv "$state/process.new" "$state/process"
}
{
  read -r stat </proc/self/stat
  note $stat && exec "$@"
} 2>&1 | {
  trap '' HUP INT TERM
  bytes=0
  [ -e "$state/log" ] && mv "$state/log" "$state/log.old"
  while IFS= read -r line; do
    if [ "$bytes" -gt "$max" ]; then
      mv "$state/log" "$state/log.old"
      bytes=0
    fi
    printf '%s\\n' "$line" >>"$state/log"
    bytes=$((bytes + \${#line}))
  done
} 2>/dev/null
`;

/** The process of a member, whichever agent has started it, and its files. There is one at a time. */
export class MemberProcess {
  /** etcd's `--data-dir`. */
  readonly dataDirectory: string;
  readonly #directory: string;
  readonly #logBytesMax: number;

  constructor(directory: string, logBytesMax: number = LOG_BYTES_MAX) {
    this.#directory = directory;
    this.#logBytesMax = logBytesMax;
    this.dataDirectory = join(directory, 'data');
  }

  /**
   * Starts etcd. It outlives this process.
   *
   * @param directory - Its working directory.
   * @returns what resolves when it has ended and its log is whole
   * @throws {MemberError} ETCD_MISSING
   */
  async start(directory: string, args: readonly string[]): Promise<{ ended: Promise<void> }> {
    const etcd = await findExecutable('etcd', SYSTEM_PATH, '/');
    if (!etcd.found) throw new MemberError({ code: 'ETCD_MISSING' });
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    await rm(join(this.#directory, 'process'), { force: true });
    const launch = [
      SHELL,
      '-c',
      LAUNCH_SCRIPT,
      'weft-etcd',
      this.#directory,
      `${this.#logBytesMax}`,
    ];
    const nowhere = await open('/dev/null', 'w');
    try {
      const { ended } = await spawnDetached([...launch, etcd.path, ...args], {
        directory,
        env: { PATH: SYSTEM_PATH },
        stdout: nowhere.fd,
        stderr: nowhere.fd,
      });
      return { ended };
    } finally {
      await nowhere.close();
    }
  }

  /** The process, if it runs. */
  async find(): Promise<ProcessIdentity | undefined> {
    const path = join(this.#directory, 'process');
    const identity = (await readJsonFile(path)) as ProcessIdentity | undefined;
    return identity !== undefined && (await isRunning(identity)) ? identity : undefined;
  }

  /** Resolves when it does not run, or `signal` is aborted. */
  async ended(signal: AbortSignal): Promise<void> {
    const identity = await this.find();
    while (!signal.aborted && identity !== undefined && (await isRunning(identity))) {
      await delay(LIVENESS_INTERVAL_MS, undefined, { signal }).catch(() => {}); // aborted
    }
  }

  /** Whether it is the program that is installed now, with these arguments among its own. */
  async isCurrent({ pid }: ProcessIdentity, args: readonly string[]): Promise<boolean> {
    const program = await readlink(`/proc/${pid}/exe`).catch(() => '');
    const words = (await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')).split('\0');
    return !program.endsWith(' (deleted)') && args.every((arg) => words.includes(arg));
  }

  /** Ends it, and kills it if that takes too long. */
  async stop(): Promise<void> {
    const deadlineMs = SYSTEM_CLOCK.nowMs() + STOP_TIMEOUT_MS;
    const identity = await this.find();
    if (identity !== undefined) await signalProcess(identity, 'SIGTERM');
    while (identity !== undefined && (await isRunning(identity))) {
      if (SYSTEM_CLOCK.nowMs() >= deadlineMs) await signalProcess(identity, 'SIGKILL');
      await delay(STOP_INTERVAL_MS);
    }
  }

  /** The end of what it has said since it was started. */
  async readLog(): Promise<string> {
    const text = await readFile(join(this.#directory, 'log'), 'utf8').catch(() => '');
    return text.slice(-LOG_TAIL_CHARS);
  }

  /** Deletes all files, etcd's data among them. */
  async remove(): Promise<void> {
    // The last lines of its log may be written meanwhile.
    await rm(this.#directory, { recursive: true, force: true, maxRetries: 5 });
  }
}
