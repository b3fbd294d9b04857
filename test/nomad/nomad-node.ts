import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { BUSYBOX_IMAGE, imageFiles } from '../support/docker/docker-images.ts';
import { eventually } from '../support/lab/cluster.ts';
import {
  installScript,
  installShipped,
  PLUGIN_COMMAND,
  PLUGIN_PATH,
  type RuntimeNode,
  STEP_MS,
} from '../support/lab/runtime-cluster.ts';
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

/** Renders the settings that fit Nomad into the lab. They keep Nomad from contacting other hosts. */
function labSettings(address: string, server: string): string {
  return `data_dir = "/var/lib/nomad"
log_level = "debug"
disable_update_check = true
advertise {
  http = "${address}"
  rpc = "${address}"
  serf = "${address}"
}
consul {
  auto_advertise = false
  client_auto_join = false
  server_auto_join = false
}
server {
  enabled = ${address === server}
  bootstrap_expect = 1
  heartbeat_grace = "5m"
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

/** Nomad agent and Docker Engine on a weft node, with the files of deploy/nomad. */
export class NomadNode {
  readonly node: RuntimeNode;
  readonly #program: string;

  /** @param prefix - Installation with Nomad and the reference CNI plugins. */
  constructor(node: RuntimeNode, prefix: string, server: RuntimeNode) {
    this.node = node;
    this.#program = join(prefix, 'bin/nomad');
    const { system, host } = node;
    system.write('/etc/nomad.d/lab.hcl', labSettings(host.address, server.host.address));
    installShipped(system, 'nomad/weft.hcl', '/etc/nomad.d');
    installShipped(system, 'nomad/shop.conflist', '/opt/cni/config');
    installShipped(system, 'nomad/shop-outbound.conflist', '/opt/cni/config');
    installShipped(system, 'nomad/shop.nomad.hcl', '/run');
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

  /** Runs a `nomad` command, and returns its standard output. */
  async nomad(...args: readonly string[]): Promise<string> {
    const environment = ['NOMAD_ADDR=http://127.0.0.1:4646', 'CHECKPOINT_DISABLE=1'];
    const command = ['env', ...environment, this.#program, ...args];
    return (await this.node.system.exec(command, 3 * STEP_MS)).stdout;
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
