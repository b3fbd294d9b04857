import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { BUSYBOX_IMAGE, imageFiles } from '../support/docker/docker-images.ts';
import { eventually } from '../support/lab/cluster.ts';
import type { Terminal } from '../support/lab/guide-terminals.ts';
import type { LabHost } from '../support/lab/lab.ts';
import {
  installScript,
  PLUGIN_COMMAND,
  PLUGIN_PATH,
  type RuntimeNode,
  STEP_MS,
  terminalOf,
} from '../support/lab/runtime-cluster.ts';
import type { NomadAnswer } from './api-answers.ts';
import { commonSettings } from './nomad-server.ts';
import type { PluginCall } from './plugin-calls.ts';

/** Oldest version of the reference plugins with which Nomad sends CHECK. */
export const PLUGINS_VERSION = '1.3.0';
/** Image of the shipped job. The lab has no registry, so a local image gets the name. */
const JOB_IMAGE = 'busybox:1.37';
const PAUSE_IMAGE = 'weft/pause:1';
const CALLS = '/run/cni-calls';
/** Shell script that runs the plugin, and saves the call in a folder whose name sorts by time. */
const RECORDER = `call=${CALLS}/$(date +%s%N)
[ -n "$CNI_COMMAND" ] || exec ${PLUGIN_COMMAND}
mkdir -p "$call"
env | grep ^CNI_ >"$call/env"
tee "$call/stdin" | ${PLUGIN_COMMAND} >"$call/stdout"
status=$?
echo "$status" >"$call/status"
cat "$call/stdout"
exit "$status"`;

/** File with the ACL token of weft's agent. */
export const TOKEN_PATH = '/run/nomad-token';
/** Secret ID of the lab's management token. */
export const ROOT_TOKEN = '00000000-0000-4000-8000-000000000001';
/** Address of a client's API, which has TLS in the lab. */
export const ADDRESS = 'https://127.0.0.1:4646';
const WEFT_SETTINGS = '/etc/weft/agent.yaml';

/** Creates a CA in a folder, with the certificates of Nomad's agents and of their clients. */
export function createCertificates(prefix: string, folder: string): void {
  for (const words of ['ca create', 'cert create -client', 'cert create -cli']) {
    execFileSync(join(prefix, 'bin/nomad'), ['tls', ...words.split(' ')], { cwd: folder });
  }
}

/** Renders the settings that fit a Nomad client into the lab. */
function clientSettings(address: string, server: string, folder: string): string {
  return `${commonSettings(address, '/var/lib/nomad')}
tls {
  http = true
  verify_https_client = true
  ca_file = "${folder}/nomad-agent-ca.pem"
  cert_file = "${folder}/global-client-nomad.pem"
  key_file = "${folder}/global-client-nomad-key.pem"
}
client {
  enabled = true
  servers = ["${server}"]
  network_interface = "eth0"
  preferred_address_family = "ipv4"
  cpu_total_compute = 4000
  options = {
    "driver.allowlist" = "docker,raw_exec"
    "fingerprint.denylist" = "consul,vault,env_aws,env_azure,env_digitalocean,env_gce"
  }
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
plugin "docker" {
  config {
    infra_image = "${PAUSE_IMAGE}"
    gc {
      image = false
    }
  }
}
`;
}

/** Nomad client and Docker Engine on a weft node, before the steps of docs/guide/nomad.md. */
export class NomadNode {
  readonly node: RuntimeNode;
  readonly #program: string;
  readonly #tls: { readonly ca: string; readonly cert: string; readonly key: string };

  /**
   * @param prefix - Installation with Nomad and the reference CNI plugins.
   * @param folder - Folder of {@link createCertificates}.
   */
  constructor(node: RuntimeNode, prefix: string, server: LabHost, folder: string) {
    this.#tls = {
      ca: `${folder}/nomad-agent-ca.pem`,
      cert: `${folder}/global-cli-nomad.pem`,
      key: `${folder}/global-cli-nomad-key.pem`,
    };
    this.node = node;
    this.#program = join(prefix, 'bin/nomad');
    const { system, host } = node;
    system.write('/etc/nomad.d/lab.hcl', clientSettings(host.address, server.address, folder));
    const access = Object.entries({ ...this.#tls, token: TOKEN_PATH });
    system.write(
      WEFT_SETTINGS,
      access.map(([kind, path]) => `nomad-${kind}-file: ${path}\n`).join(''),
    );
    installScript(system, PLUGIN_PATH, RECORDER);
    mkdirSync(system.path(CALLS));
    for (const name of ['bridge', 'firewall', 'host-local']) {
      // The builds of conda-forge do not print their version, on which Nomad's CHECK depends.
      const about = `[ -n "$CNI_COMMAND" ] || exec echo CNI ${name} plugin v${PLUGINS_VERSION} >&2`;
      installScript(system, `/opt/cni/bin/${name}`, `${about}\nexec '${prefix}/lib/cni/${name}'`);
    }
  }

  /** Starts the Docker Engine, and imports the images. */
  async startEngine(folder: string): Promise<void> {
    const { system, host } = this.node;
    system.write('/etc/docker/daemon.json', '{}');
    system.spawn(['sh', '-c', 'exec dockerd >/run/docker.log 2>&1']);
    const isUp = () => system.exec(['docker', 'version']).catch(() => undefined);
    await eventually('the engine responds', isUp, STEP_MS);
    const archive = join(folder, `${host.name}-image.tar`);
    writeFileSync(archive, await imageFiles(BUSYBOX_IMAGE));
    await system.exec(['docker', 'import', archive, JOB_IMAGE]);
    await system.exec(['docker', 'import', '--change=CMD ["serve", "1"]', archive, PAUSE_IMAGE]);
  }

  /** Starts Nomad's agent. */
  start(): void {
    const script =
      'echo $$ >/run/nomad.pid; exec "$1" agent -config /etc/nomad.d >/run/nomad.out 2>&1';
    this.node.system.spawn(['sh', '-c', script, 'sh', this.#program]);
  }

  /** Stops Nomad's agent, which leaves the tasks running. */
  async stop(): Promise<void> {
    const { system } = this.node;
    const pid = readFileSync(system.path('/run/nomad.pid'), 'utf8').trim();
    await system.exec(['sh', '-c', 'kill -INT "$1"', 'sh', pid]);
    const isGone = async () => !existsSync(system.path(`/proc/${pid}`)) || undefined;
    await eventually('Nomad has exited', isGone, STEP_MS);
  }

  async restart(): Promise<void> {
    await this.stop();
    this.start();
  }

  /** Runs a `nomad` command, and returns its standard output. */
  async nomad(...args: readonly string[]): Promise<string> {
    const command = ['env', ...this.#environment, this.#program, ...args];
    return (await this.node.system.exec(command, 3 * STEP_MS)).stdout;
  }

  /** Terminal of an operator who has Nomad's management token. */
  get terminal(): Terminal {
    const plain = terminalOf(this.node);
    const nomad = `nomad() { ${this.#environment.join(' ')} '${this.#program}' "$@"; }`;
    return {
      ...plain,
      profile: `${plain.profile}\n${nomad}`,
      restart: (unit) => (unit === 'weft' ? this.restartWeft() : this.restart()),
    };
  }

  get #environment(): readonly string[] {
    return [
      `NOMAD_ADDR=${ADDRESS}`,
      `NOMAD_TOKEN=${ROOT_TOKEN}`,
      `NOMAD_CACERT=${this.#tls.ca}`,
      `NOMAD_CLIENT_CERT=${this.#tls.cert}`,
      `NOMAD_CLIENT_KEY=${this.#tls.key}`,
      'CHECKPOINT_DISABLE=1',
    ];
  }

  /** Requests a path of Nomad's API on this host. */
  async get(path: string, token = ROOT_TOKEN): Promise<NomadAnswer> {
    const { ca, cert, key } = this.#tls;
    const access = ['--cacert', ca, '--cert', cert, '--key', key, '-H', `X-Nomad-Token: ${token}`];
    const curl = ['curl', '--noproxy', '*', '-sS', '-w', '%{http_code}', ...access, ADDRESS + path];
    const { stdout } = await this.node.system.exec(curl);
    return { status: Number(stdout.slice(-3)), body: stdout.slice(0, -3) };
  }

  /** Restarts weft's agent with a file of settings, or with `none`. */
  async restartWeft(config = WEFT_SETTINGS): Promise<void> {
    const { agent } = this.node;
    // The lab's process is nsenter, which passes no signal on to the agent.
    const children = readFileSync(`/proc/${agent.pid}/task/${agent.pid}/children`, 'utf8');
    process.kill(Number.parseInt(children, 10), 'SIGTERM');
    await eventually('the agent has exited', async () => !agent.isRunning || undefined, STEP_MS);
    await agent.start({ config });
  }

  /** Output of Nomad's agent since its latest start. */
  get log(): string {
    return readFileSync(this.node.system.path('/run/nomad.out'), 'utf8');
  }

  /** Completed calls of the plugin on this host, oldest first. */
  get calls(): readonly PluginCall[] {
    const root = this.node.system.path(CALLS);
    const complete = readdirSync(root).filter((name) => existsSync(join(root, name, 'status')));
    return complete.sort().map((name) => {
      const read = (file: string) => readFileSync(join(root, name, file), 'utf8').trim();
      const variables = read('env').matchAll(/^(\w+)=(.*)$/gm);
      return {
        env: Object.fromEntries(Array.from(variables, ([, key, value]) => [key, value]).sort()),
        stdin: JSON.parse(read('stdin')),
        stdout: JSON.parse(read('stdout') || 'null'),
        status: Number(read('status')),
      };
    });
  }
}
