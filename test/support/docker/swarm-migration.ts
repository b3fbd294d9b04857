// Parts of the tests that follow docs/guide/migration.md with a real Docker Swarm.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { eventually, WEFT } from '../lab/cluster.ts';
import type { Lab, LabHost } from '../lab/lab.ts';
import { Lines } from '../lab/lines.ts';
import type { Report } from '../traffic/retrying-client.ts';
import { DEBIAN_DOCKER } from './docker-command.ts';
import { BUSYBOX_IMAGE } from './docker-images.ts';
import type { EngineHost, EngineHostOptions } from './engine-hosts.ts';

const CLIENT = new URL('../traffic/retrying-client.ts', import.meta.url).pathname;
/** Timeout of a command or a state change. Allows for an emulated machine. */
export const STEP_TIMEOUT_MS = 300_000;

/** Options for hosts whose agents leave the default ports to a Swarm. */
export const BESIDE_SWARM: EngineHostOptions = {
  agentFlags: { 'listen-addr': '0.0.0.0:2378', 'gossip-port': '7947', 'data-path-port': '4790' },
  nameserver: '192.0.2.53',
};

/**
 * CGI program of every service. Prints the service's name, its orchestrator and its files, followed
 * by the responses of the services that it calls. Fails if one of those fails.
 */
export const CGI = `#!/bin/sh
body="$NAME@$([ -n "$WEFT_TASK_ID" ] && echo weft || echo swarm)"
for file in $FILES; do body="$body $(cat $file)"; done
for peer in $CALLS; do
  answer=$(wget -qO- "http://$peer/" 2>&1) || { printf 'Status: 502 Bad Gateway\\r\\n\\r\\n%s' "$answer"; exit; }
  body="$body $answer"
done
printf 'Content-Type: text/plain\\r\\n\\r\\n%s' "$body"
`;

/** Returns a Compose service that runs {@link CGI}. */
export function cgiService(
  name: string,
  environment: object,
  fields: object,
  deploy: object = {},
): object {
  return {
    image: BUSYBOX_IMAGE,
    command: ['serve'],
    environment: { NAME: name, ...environment },
    configs: [{ source: 'cgi', target: '/www/cgi-bin/index.cgi', mode: 0o555 }],
    stop_grace_period: '2s',
    deploy: { update_config: { monitor: '100ms' }, ...deploy },
    ...fields,
  };
}

/**
 * Starts `retrying-client.ts` on a host.
 *
 * @param rate - Requests per second to each URL.
 * @returns a function that reports the requests since its previous call
 */
export function startClient(
  lab: Lab,
  host: LabHost,
  rate: number,
  urls: readonly string[],
): () => Promise<Report> {
  const client = lab.spawn(host, [process.execPath, CLIENT, `${rate}`, ...urls]);
  const reports = new Lines(client);
  return async () => {
    client.stdin?.write('\n');
    return JSON.parse(await reports.next());
  };
}

/** Step of `steps.txt` that has commands. */
export interface ImportStep {
  readonly title: string;
  readonly commands: readonly string[];
}

/** Result of `weft import swarm`. */
export interface SwarmImport {
  readonly steps: readonly ImportStep[];
  /** Runs a command line in the import's directory on a host. Returns its stdout. */
  readonly shell: (host: EngineHost, command: string) => Promise<string>;
}

/** Returns a shell script that defines a host's `weft` and `docker`. */
export function commandsOf({ agent, engine }: EngineHost): string {
  return `weft() { ${process.execPath} ${WEFT} -H unix://${agent.socket} "$@"; }
    docker() { ${DEBIAN_DOCKER} -H unix://${engine.socket} "$@"; }`;
}

/** Reads the steps that `weft import swarm` has written into a directory. */
export function readImportSteps(directory: string): ImportStep[] {
  return readFileSync(join(directory, 'steps.txt'), 'utf8')
    .split('\n\n')
    .map((step) => {
      const [title = '', ...lines] = step.split('\n');
      const commands = lines.filter((line) => line.startsWith('    ')).map((line) => line.trim());
      return { title, commands };
    })
    .filter(({ commands }) => commands.length > 0);
}

/** Runs `weft import swarm` on a manager of the Swarm. */
export async function importSwarm(lab: Lab, { agent, engine }: EngineHost): Promise<SwarmImport> {
  const directory = join(lab.folder, 'import');
  await agent.weft('import', 'swarm', '--engine-socket', engine.socket, '-o', directory);
  const shell = async (on: EngineHost, command: string) => {
    const script = `${commandsOf(on)}\ncd ${directory} && ${command}`;
    return (await lab.exec(on.host, ['sh', '-c', script], STEP_TIMEOUT_MS)).stdout;
  };
  return { steps: readImportSteps(directory), shell };
}

/** Waits until Swarm's tasks have `count` active endpoints on weft's networks. */
export async function swarmTasksJoined({ agent }: EngineHost, count: number): Promise<void> {
  const haveJoined = async () => {
    const { endpoints } = (await agent.api.json('GET', '/weft/endpoints')) as {
      readonly endpoints: readonly { readonly state: string }[];
    };
    return endpoints.filter(({ state }) => state === 'active').length === count || undefined;
  };
  await eventually("Swarm's tasks have joined", haveJoined, STEP_TIMEOUT_MS);
}

/** Waits until no host runs a container of a Swarm service. */
export async function swarmStopped(hosts: readonly EngineHost[], service: string): Promise<void> {
  const filter = `label=com.docker.swarm.service.name=${service}`;
  const list = ['ps', '--filter', filter, '--format', '[{{.Label "weft.task"}}]'];
  const hasStopped = async () => {
    const lists = await Promise.all(hosts.map(({ engine }) => engine.docker(list)));
    return lists.every(({ stdout }) => !stdout.includes('[]')) || undefined;
  };
  await eventually(`Swarm has stopped ${service}`, hasStopped, STEP_TIMEOUT_MS);
}
