import type { DockerEngine } from '../../test/support/docker/docker-engine.ts';

/**
 * Creates a Docker network with weft's drivers. The drivers use the cluster network of the same
 * name, and create that network if necessary.
 */
export async function createWeftNetwork(engine: DockerEngine, name: string): Promise<void> {
  await engine.docker(['network', 'create', '--driver', 'weft', '--ipam-driver', 'weft', name]);
}

/**
 * Returns the IPv4 address of a container on a network.
 *
 * @throws {Error} if the container has no address on the network
 */
export async function addressOn(
  engine: DockerEngine,
  container: string,
  network: string,
): Promise<string> {
  const format = `{{(index .NetworkSettings.Networks "${network}").IPAddress}}`;
  const { stdout } = await engine.docker(['inspect', '--format', format, container]);
  const address = stdout.trim();
  if (address === '') throw new Error(`${container} has no address on ${network}`);
  return address;
}
