import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { WEFT } from '../../support/lab/cluster.ts';
import { IsolatedHost } from '../../support/lab/isolated-host.ts';
import type { Lab, LabHost, Output } from '../../support/lab/lab.ts';
import { uniqueHex } from '../../support/unique.ts';

const PID_FILE = '/run/weft-agent.pid';

/** Start of each script. `systemctl` does what the guide's units do, and nothing at `enable`. */
const PREAMBLE = `exec </dev/null; set -e; unset WEFT_CONFIG; export no_proxy='*'
weft() { '${process.execPath}' '${WEFT}' "$@"; }
systemctl() {
  case "$*" in
    'enable nftables') ;;
    'enable --now wg-quick@wg0') wg-quick up wg0 ;;
    *) echo "Cannot run systemctl $*: the test has no such unit" >&2; return 1 ;;
  esac
}`;

/**
 * Host on which a guide's commands run with their default paths, because its /etc, /run and /var/lib
 * are private. The test takes the place of systemd.
 */
export class GuideHost {
  readonly host: LabHost;
  readonly name: string;
  /** Log of all agents of this host. */
  log = '';
  readonly #isolated: IsolatedHost;
  #agent: ChildProcess | undefined;

  private constructor(isolated: IsolatedHost) {
    this.#isolated = isolated;
    this.host = isolated.host;
    this.name = isolated.host.name;
  }

  /** Starts the host without an agent. Close it before the lab. */
  static async start(lab: Lab, host: LabHost): Promise<GuideHost> {
    // A cgroup v1 for the CPU may have no real-time budget, which the doctor would report.
    const isolated = await IsolatedHost.start(lab, host, 'unified');
    isolated.write('/etc/machine-id', `${uniqueHex(16)}\n`);
    isolated.write('/etc/weft/agent.yaml', '');
    return new GuideHost(isolated);
  }

  /** Runs a script as root. @throws {Error} with its output if it fails */
  async shell(script: string): Promise<Output> {
    if (!script.startsWith('systemctl restart weft')) {
      return await this.#isolated.exec(['sh', '-c', `${PREAMBLE}\n${script}`]);
    }
    await this.stopAgent();
    await this.startAgent();
    return { stdout: '', stderr: '' };
  }

  /** Starts the agent as its unit does, and waits until it is ready. */
  async startAgent(): Promise<void> {
    const script = `echo $$ >${PID_FILE}; exec env -u WEFT_CONFIG "$@"`;
    const agent = this.#isolated.spawnAgent([
      'sh',
      '-c',
      script,
      'sh',
      process.execPath,
      WEFT,
      'agent',
    ]);
    this.#agent = agent;
    const offset = this.log.length;
    await new Promise<void>((resolve, reject) => {
      agent.stderr?.on('data', (chunk) => {
        this.log += String(chunk);
        if (this.log.includes('"agent ready"', offset)) resolve();
      });
      agent.once('exit', () => reject(new Error(`The agent of ${this.name} exited: ${this.log}`)));
    });
  }

  async stopAgent(): Promise<void> {
    if (this.#agent === undefined) return;
    // nsenter, the agent's parent, passes no signal on.
    await Promise.all([once(this.#agent, 'exit'), this.shell(`kill $(cat ${PID_FILE})`)]);
    this.#agent = undefined;
  }

  async nodeId(): Promise<string> {
    const identity = await readFile(this.#isolated.path('/var/lib/weft/node.json'), 'utf8');
    return (JSON.parse(identity) as { readonly nodeId: string }).nodeId;
  }

  async close(): Promise<void> {
    await this.#isolated.close();
  }
}
