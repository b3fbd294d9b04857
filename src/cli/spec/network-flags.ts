import { InvalidArgumentError } from 'commander';
import type { AgentClient } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import { csvFields, keyAndValue } from '../common/csv-fields.ts';
import type { TaskSpec } from '../common/docker-types.ts';
import { nonEmpty, type Pair, pair } from '../common/values.ts';

/** Parsed `--network`: its name or ID, the service's aliases there, and driver options. */
export interface NetworkFlag {
  readonly target: string;
  readonly aliases: readonly string[];
  readonly driverOptions: readonly Pair[];
}

/** Parses one `--network`, such as `backend` or `name=backend,alias=db,driver-opt=key=value`. */
export function networkFlag(text: string): NetworkFlag {
  if (!text.includes('=')) return { target: nonEmpty(text), aliases: [], driverOptions: [] };
  let target = '';
  const aliases: string[] = [];
  const driverOptions: Pair[] = [];
  for (const field of csvFields(text)) {
    const [key, value = ''] = keyAndValue(field);
    if (value !== '' && key === 'name') target = value;
    else if (value !== '' && key === 'alias') aliases.push(value);
    else if (value !== '' && key === 'driver-opt') driverOptions.push(pair(value));
    else {
      throw new InvalidArgumentError(
        `${JSON.stringify(field)} is not a field of a network: expected a network, or name=network,alias=name`,
      );
    }
  }
  return { target: nonEmpty(target), aliases, driverOptions };
}

/**
 * Adds and removes networks by name or ID. An unknown one fails before anything is created. Throws
 * a `CliError` if the service is already attached to an added network.
 */
export async function withNetworks(
  client: AgentClient,
  template: TaskSpec,
  add: readonly NetworkFlag[],
  remove: readonly string[] = [],
): Promise<TaskSpec> {
  if (add.length + remove.length === 0) return template;
  // The map is BOUNDED by the service's current networks plus the networks that flags add.
  const networks = new Map((template.Networks ?? []).map((each) => [each.Target, each]));
  for (const name of remove) networks.delete(await idOf(client, name));
  for (const { target, aliases, driverOptions } of add) {
    const id = await idOf(client, target);
    if (networks.has(id)) throw refused(`service is already attached to network ${target}`);
    networks.set(id, {
      Target: id,
      ...(aliases.length === 0 ? {} : { Aliases: aliases }),
      ...(driverOptions.length === 0 ? {} : { DriverOpts: Object.fromEntries(driverOptions) }),
    });
  }
  return { ...template, Networks: [...networks.values()] };
}

async function idOf(client: AgentClient, reference: string): Promise<string> {
  // Each engine has its own `host` and `bridge`. A service needs the IDs that all nodes share.
  const isPredefined = reference === 'host' || reference === 'bridge';
  const network = await (isPredefined
    ? client.serviceNetwork(reference)
    : client.network(reference));
  return network.Id ?? reference;
}
