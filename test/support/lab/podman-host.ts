import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { HttpClient } from '../../../src/io/http/http-client.ts';
import { imageFiles } from '../docker/docker-images.ts';
import { eventually } from './cluster.ts';
import { IsolatedHost } from './isolated-host.ts';
import type { Lab, Output } from './lab.ts';

/**
 * Settings of podman for a host without systemd. crun refuses hybrid cgroups, and podman's default
 * ulimits may exceed those of the test.
 */
const CONTAINERS_CONF = `[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
log_driver = "k8s-file"

[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"

[network]
network_backend = "cni"
cni_plugin_dirs = ["/opt/cni/bin", "/usr/lib/cni"]
`;
const STORAGE_CONF = `[storage]
driver = "overlay"
runroot = "/run/containers/storage"
graphroot = "/var/lib/containers/storage"
`;

/** Flags of `podman run` and `docker run` for an agent, as docs/reference/packages.md gives them. */
export const AGENT_CONTAINER_FLAGS: readonly string[] = [
  ...['--privileged', '--network=host', '--pid=host', '--uts=host'],
  ...['--volume=/var/lib/weft:/var/lib/weft', '--volume=/run/weft:/run/weft'],
  '--volume=/run/netns:/run/netns:rshared',
];

/** Lab host with its own podman, which uses CNI plugins from /opt/cni/bin and /usr/lib/cni. */
export class PodmanHost {
  readonly system: IsolatedHost;
  /** JSON client for the socket of an agent on this host, at the default path. */
  readonly api: HttpClient;
  readonly #lab: Lab;

  private constructor(lab: Lab, system: IsolatedHost) {
    this.#lab = lab;
    this.system = system;
    const path = system.path('/run/weft/weft.sock');
    this.api = new HttpClient({ kind: 'unix', path }, { peerName: 'the weft agent' });
  }

  /** Adds a host to the lab. Call {@link PodmanHost.close} before closing the lab. */
  static async start(lab: Lab, name: string, layout?: 'no-cpu'): Promise<PodmanHost> {
    const system = await IsolatedHost.start(lab, lab.addHost(name), layout);
    system.write('/etc/containers/containers.conf', CONTAINERS_CONF);
    system.write('/etc/containers/storage.conf', STORAGE_CONF);
    // The machine's resolvers are outside the lab, and so are podman's defaults for an empty file.
    system.write('/etc/resolv.conf', `nameserver ${system.host.address}\n`);
    return new PodmanHost(lab, system);
  }

  /**
   * Runs a podman command and returns its trimmed standard output.
   *
   * @throws {Error} with the command's stderr if the command fails
   */
  async podman(...args: readonly string[]): Promise<string> {
    return (await this.system.exec(['podman', ...args])).stdout.trim();
  }

  /** Loads an image archive, and returns the image's name. */
  async load(archive: string): Promise<string> {
    return (await this.podman('load', '--quiet', '--input', archive)).replace(/^.*: /, '');
  }

  /** Creates an image of docker-images.ts under its name. */
  async importImage(image: string): Promise<void> {
    const file = join(this.#lab.folder, `${this.system.host.name}-image.tar`);
    writeFileSync(file, await imageFiles(image));
    await this.podman('import', '--quiet', file, image);
  }

  /** Starts an agent from weft's image, and waits until the agent is ready or stands by. */
  async runAgent(name: string, image: string, flags: readonly string[] = []): Promise<void> {
    await this.system.exec(['mkdir', '-p', '/var/lib/weft', '/run/weft', '/run/netns']);
    await this.podman(
      ...['run', '--detach', '--name', name, ...AGENT_CONTAINER_FLAGS, image],
      ...['agent', '--ready-file=/run/ready', ...flags],
    );
    await this.passes(name, ['test', '-e', '/run/ready']);
  }

  /**
   * Repeats a command in a container until the command succeeds, as a readiness probe does.
   *
   * @throws {Error} with the container's log if the container exits or the time is up
   */
  async passes(container: string, command: readonly string[]): Promise<void> {
    const probe = () =>
      this.podman('exec', container, ...command).catch((error: Error & { code?: number }) => {
        if (error.code === 1) return undefined;
        throw error;
      });
    await eventually(`${container} is ready`, probe, 120_000).catch(async (cause: unknown) => {
      throw new Error(`Expected ${container} to be ready: ${await this.log(container)}`, { cause });
    });
  }

  /** Returns the standard output and standard error of a container. */
  async log(container: string): Promise<string> {
    const { stdout, stderr } = await this.system.exec(['podman', 'logs', container]);
    return stdout + stderr;
  }

  /** Runs a `weft` command in a container of weft's image. */
  async weft(container: string, ...args: readonly string[]): Promise<Output> {
    return await this.system.exec(['podman', 'exec', container, 'weft', ...args]);
  }

  /** Kills all containers and processes of the host. */
  async close(): Promise<void> {
    await this.system.close();
  }
}
