import { type ProcessIdentity, SYSTEM_PATH } from '../io/process.ts';
import { MISSING_OUTPUT } from '../protocol/messages/missing-output.ts';

/** Suffix of the file that the supervisor writes to test whether a full disk has space again. */
export const PROBE_SUFFIX = '.probe';
/** Name of the file by which the supervisor records that the host has signaled it to stop. */
export const SIGNALED_FILE = 'signaled';
/** Line that takes the place of dropped output. */
export const DROPPED_LINE: string = `${MISSING_OUTPUT} the disk was full or read-only`;

/**
 * Shell script of the supervisor, the parent of every task process. A POSIX shell script needs no
 * installation and little memory. The supervisor outlives the agent and saves the exit code for the
 * next agent. The supervisor also forwards the signals of a host shutdown to the task.
 *
 * The arguments are the task's state directory, the paths of the programs that the script calls,
 * and the task's command. The supervisor runs as root, so it calls programs by absolute path. For
 * the same reason, its environment has no variables of the task that a program evaluates
 * ({@link confinedLaunch}).
 *
 * `collect` copies the task's output from a pipe to a file. If the task wrote to the file directly,
 * its writes would fail on a full or read-only disk. On such a disk `collect` drops the output, and
 * retries every second until it can write 64 KiB. `collect` exits when the last writer closes the
 * pipe. `env -i` keeps the task's variables out of the memory of `cat`.
 *
 * The script creates `process` and `exit` by an atomic rename, because the agent may read them at
 * any time. `exit.new` is allocated at the start, so that the exit code can be written on a full
 * disk. If the supervisor cannot write `process`, it kills the task, because no agent could find
 * that task.
 */
const SUPERVISOR_SCRIPT = `umask 022
state=$1 env=$2 mv=$3 rm=$4 cat=$5 timeout=$6
shift 6
collect() {
  trap '' TERM INT HUP
  exec <&"$2" >/dev/null 2>&1 3<&- 4<&- 5<&-
  until "$env" -i "$cat" >>"$state/$1"; do
    until printf %65536s "" >"$state/$1${PROBE_SUFFIX}"; do
      "$timeout" --signal=KILL 1 "$cat" >/dev/null && return
    done
    "$rm" "$state/$1${PROBE_SUFFIX}"
    printf '\\n${DROPPED_LINE}\\n' >>"$state/$1"
  done
}
collect stdout 3 &
out=$!
collect stderr 4 &
err=$!
exec 3<&- 4<&-
exec "$@" &
task=$!
exec >/dev/null 2>&1 5<&-
trap 'caught=1; true >"$state/${SIGNALED_FILE}"; kill -s TERM "$task"' TERM
trap 'caught=1; kill -s INT "$task"' INT
trap 'caught=1; kill -s HUP "$task"' HUP
read -r stat <"/proc/$$/stat"
set -- \${stat##*) }
own=\${20}
read -r stat <"/proc/$task/stat"
set -- \${stat##*) }
read -r boot </proc/sys/kernel/random/boot_id
echo 000 >"$state/exit.new" &&
  echo "$task \${20} $boot $$ $own" >"$state/process.new" &&
  "$mv" "$state/process.new" "$state/process" || {
  kill -s KILL -- "$task" "-$task"
  exit 125
}
while :; do
  caught=0
  wait "$task"
  code=$?
  [ "$caught" = 1 ] && kill -0 "$task" || break
done
kill -s KILL -- "-$task"
printf '%03d\\n' "$code" 1<>"$state/exit.new"
"$mv" "$state/exit.new" "$state/exit"
wait "$out" "$err"
`;

/** Name of a task's pid file, in the task's state directory. See {@link parseProcessFile}. */
export const PROCESS_FILE = 'process';
/** Name of the file with a task's exit code. See {@link parseExitFile}. */
export const EXIT_FILE = 'exit';

/** Shell script that writes 0 to the files before `--`, then executes the command after `--`. */
const ENTER_GROUPS_SCRIPT = `while [ "$1" != -- ]; do
  echo 0 >"$1" || exit 125
  shift
done
shift
exec "$@"
`;

/** Script that closes the inherited descriptor of the mount namespace, then executes a command. */
const CLOSE_NAMESPACE_SCRIPT = 'exec "$@" 5<&-';

/** Descriptor of the inherited mount namespace. 3 and 4 are the read ends of the output pipes. */
const MOUNT_NAMESPACE_FD = 5;
/** Path of the mount namespace for a process that inherits it as a descriptor. */
export const INHERITED_MOUNT_NAMESPACE: string = `/proc/self/fd/${MOUNT_NAMESPACE_FD}`;

/**
 * Pattern that splits an environment variable into pieces of at most 30,000 characters, each of up
 * to 4 bytes. Linux refuses a variable above 128 KiB, including its name (execve(2),
 * MAX_ARG_STRLEN).
 */
const VARIABLE_PIECE = /.{1,30000}/gsu;

/** A command to run in a task's namespaces and cgroups, as the task's user. */
export interface ConfinedCommand {
  /** Path of the task's network namespace. */
  readonly netnsPath: string;
  /** Path of the task's mount namespace. Undefined if the task uses the host's. */
  readonly mountNamespace: string | undefined;
  /** Files to which a process writes 0 to join the task's cgroups and reset its OOM score. */
  readonly groupFiles: readonly string[];
  /** Options for prlimit(1) that set the task's ulimits. */
  readonly resourceLimits: readonly string[];
  readonly directory: string;
  /** Option for nsenter(1) to enter the directory as root. If omitted, the task's user enters. */
  readonly directoryOption?: string;
  readonly argv: readonly string[];
  readonly credentials: Credentials | undefined;
  readonly env: Readonly<Record<string, string>>;
}

/** Command of a main process, with the directory for its pid, output and exit code. */
export interface SupervisedCommand extends ConfinedCommand {
  readonly stateDirectory: string;
}

/** The user that a task runs as. */
export interface Credentials {
  readonly uid: number;
  readonly gid: number;
  /** Supplementary groups, which need not include `gid`. Empty without a passwd entry. */
  readonly groups: readonly number[];
  readonly home: string;
}

/** Absolute paths of the programs that start a task. */
export interface SupervisorTools {
  readonly mv: string;
  readonly rm: string;
  readonly cat: string;
  readonly sh: string;
  readonly setsid: string;
  readonly env: string;
  readonly nsenter: string;
  readonly prlimit: string;
  readonly setpriv: string;
  readonly timeout: string;
}

/** Arguments and environment of a process to spawn. */
export interface SupervisorLaunch {
  readonly argv: readonly string[];
  readonly env: Readonly<Record<string, string>>;
}

/**
 * Builds the command line of the shell that supervises a task. `setsid` gives the task its own
 * process group, so that one signal can kill all its processes.
 */
export function supervisorLaunch(
  tools: SupervisorTools,
  command: SupervisedCommand,
): SupervisorLaunch {
  const { argv, env } = confinedLaunch(tools, command);
  const supervisor = [tools.sh, '-c', SUPERVISOR_SCRIPT, 'weft-supervisor', command.stateDirectory];
  const programs = [tools.env, tools.mv, tools.rm, tools.cat, tools.timeout];
  return { argv: [...supervisor, ...programs, tools.setsid, ...argv], env };
}

/**
 * Builds the command line of a task's main process or of its health check. Each program executes
 * the next:
 *
 * - `sh` joins the task's cgroups and resets the OOM score, if necessary;
 * - `prlimit` sets the ulimits while it is still privileged to raise them;
 * - `setpriv` sets the groups of the task's user;
 * - `nsenter` enters the network namespace and any mount namespace, and switches to the task's
 *   user;
 * - `sh` closes the descriptor of the mount namespace, if the process inherited one;
 * - `env` sets the environment and the working directory. `env` also restores SIGINT and SIGQUIT,
 *   which a shell ignores for background jobs (POSIX.1, Shell 2.11).
 *
 * The programs up to `nsenter` run as root, so they must not depend on anything that the task
 * controls. They therefore run outside the task's namespaces. Inside, the task's files may hide the
 * host's, and the task may answer user lookups.
 *
 * The task's variables reach `env` wrapped in variables with harmless names
 * ({@link wrapVariables}).
 */
export function confinedLaunch(tools: SupervisorTools, command: ConfinedCommand): SupervisorLaunch {
  const { mountNamespace, groupFiles, resourceLimits, credentials, argv, directoryOption } =
    command;
  const { env, operands } = wrapVariables(command.env);
  const inheritsNamespace = mountNamespace === INHERITED_MOUNT_NAMESPACE;
  return {
    argv: [
      ...(groupFiles.length > 0
        ? [tools.sh, '-c', ENTER_GROUPS_SCRIPT, 'weft-enter', ...groupFiles, '--']
        : []),
      ...(resourceLimits.length > 0 ? [tools.prlimit, ...resourceLimits] : []),
      ...(credentials === undefined ? [] : [tools.setpriv, ...groupOptions(credentials), '--']),
      ...[tools.nsenter, `--net=${command.netnsPath}`],
      ...(mountNamespace === undefined ? [] : [`--mount=${mountNamespace}`]),
      ...(directoryOption === undefined ? [] : [directoryOption]),
      ...(credentials === undefined ? ['--'] : [`--setuid=${credentials.uid}`, '--']),
      ...(inheritsNamespace ? [tools.sh, '-c', CLOSE_NAMESPACE_SCRIPT, 'weft-enter'] : []),
      ...[tools.env, '--ignore-environment', '--default-signal=INT,QUIT'],
      ...(directoryOption === undefined ? [`--chdir=${command.directory}`] : []),
      `--split-string=-- ${operands}`,
      // `env` would take a program name with `=` for a variable, so `setpriv` executes it.
      ...(argv[0]?.includes('=') === true ? [tools.setpriv, '--'] : []),
      ...argv,
    ],
    env: { PATH: SYSTEM_PATH, LC_ALL: 'C', ...env },
  };
}

/**
 * Wraps a task's environment variables so that they cannot affect the programs that launch the
 * task. For example, `LD_PRELOAD=x` becomes the value of `WEFT_0`.
 *
 * `env --split-string` later expands `${WEFT_0}` to one operand, regardless of its content. Every
 * name and value thus arrives unchanged. Neither appears on a command line, which every user of the
 * host could read.
 *
 * @returns the wrapper variables, and the operands for `--split-string`
 */
function wrapVariables(variables: Readonly<Record<string, string>>): {
  readonly env: Readonly<Record<string, string>>;
  readonly operands: string;
} {
  const env: Record<string, string> = {};
  const operands: string[] = [];
  let count = 0;
  for (const [name, value] of Object.entries(variables)) {
    const pieces = `${name}=${value}`.match(VARIABLE_PIECE) ?? [];
    const wrappers = pieces.map((piece) => {
      const wrapper = `WEFT_${count}`;
      count += 1;
      env[wrapper] = piece;
      return `\${${wrapper}}`;
    });
    operands.push(wrappers.join(''));
  }
  return { env, operands: operands.join(' ') };
}

function groupOptions({ gid, groups }: Credentials): readonly string[] {
  const others = groups.length === 0 ? '--clear-groups' : `--groups=${groups.join(',')}`;
  return [`--regid=${gid}`, others, '--inh-caps=-all'];
}

/** Parses a task's pid file. Returns undefined if it is incomplete. */
export function parseProcessFile(text: string): ProcessIdentity | undefined {
  const [pid, startTicks, bootId = ''] = text.trim().split(' ');
  const identity = { pid: Number(pid), startTicks: Number(startTicks), bootId };
  const whole = identity.pid > 0 && Number.isInteger(identity.startTicks) && bootId !== '';
  return whole ? identity : undefined;
}

/**
 * Parses the supervisor's identity from a task's pid file. Returns undefined if an older weft
 * started the task, which then writes directly to its output files.
 */
export function parseSupervisor(text: string): ProcessIdentity | undefined {
  const [, , bootId = '', pid, startTicks] = text.trim().split(' ');
  const identity = { pid: Number(pid), startTicks: Number(startTicks), bootId };
  return identity.pid > 0 && Number.isInteger(identity.startTicks) ? identity : undefined;
}

/** Parses a task's exit code from its `exit` file. Returns undefined if the file is incomplete. */
export function parseExitFile(text: string): number | undefined {
  return /^\d+\n$/.test(text) ? Number(text) : undefined;
}
