import { isIpAddress } from '../core/net/ip.ts';
import { HttpClient } from '../io/http/http-client.ts';
import { NAMESPACE_LABEL } from '../protocol/docker/namespace.ts';
import { agentAddress } from './common/agent-client.ts';
import type { Cli, WeftCommand } from './common/command.ts';
import type { Network, Node, Service, Task } from './common/docker-types.ts';
import { localSocket } from './common/local-socket.ts';
import type { Terminal } from './common/terminal.ts';
import { type CompletionSources, complete, type ObjectKind } from './completion-candidates.ts';
import { COMPLETION_SCRIPTS } from './completion-scripts.ts';

/** Timeout of the request for names. The user's shell is blocked until the request ends. */
const NAMES_TIMEOUT_MS = 3_000;

/**
 * Pattern of a name that every shell reads as plain text. Hostnames and stack labels can contain
 * any character, so other names are not offered.
 */
const PLAIN_NAME = /^\w[\w.-]*$/;

/** Paths of the lists that are not named after their kind. */
const LIST_PATHS: Readonly<Partial<Record<ObjectKind, string>>> = {
  stack: '/services',
  address: '/weft/addresses',
  pool: '/weft/address-pools',
};

/** `load` defines the flags and subcommands of a top-level command. */
export function completionCommand(
  program: WeftCommand,
  load: CompletionSources['load'],
): (command: WeftCommand, cli: Cli) => void {
  return (command, { terminal }) => {
    for (const [shell, script] of Object.entries(COMPLETION_SCRIPTS)) {
      command
        .command(shell)
        .description(`Print the completion script for ${shell}`)
        .action(() => terminal.write(script));
    }
    command
      .command('words', { hidden: true })
      .argument('[word...]', 'Words after "weft", up to the cursor')
      .action(async (words: string[]) => {
        const found = await complete(program, words, {
          load,
          names: (kind, host) => readNames(terminal, kind, host),
        });
        const lines =
          typeof found === 'string' ? [found] : ['words', ...found.map((pair) => pair.join('\t'))];
        terminal.write(`${lines.join('\n')}\n`);
      });
  };
}

/** Lists the names of one kind of object. Returns no names if the agent does not answer at once. */
async function readNames(
  terminal: Terminal,
  kind: ObjectKind,
  host: string | undefined,
): Promise<string[]> {
  let objects: unknown;
  let nodes: unknown;
  try {
    const address = agentAddress(host, terminal.env, await localSocket(terminal, host));
    const http = new HttpClient(address, { peerName: 'the weft agent' });
    const signal = AbortSignal.timeout(NAMES_TIMEOUT_MS);
    objects = await http.json('GET', LIST_PATHS[kind] ?? `/${kind}s`, { signal });
    if (kind === 'task') nodes = await http.json('GET', '/nodes', { signal });
  } catch {
    return []; // An error message would garble the line that the user is typing.
  }
  const names = (Array.isArray(objects) ? objects : []).map((object) =>
    kind === 'task'
      ? slotName(object, Array.isArray(nodes) ? nodes : [])
      : (nameOf(kind, object) ?? ''),
  );
  return [...new Set(names)].filter((name) => PLAIN_NAME.test(name) || isIpAddress(name)).sort();
}

/** Returns `SERVICE.SLOT`, or `SERVICE.HOSTNAME` for a global task. */
function slotName({ Name = '' }: Task, nodes: readonly Node[]): string {
  const [service, slot] = Name.split('.');
  const node = nodes.find(({ ID }) => ID === slot);
  return `${service}.${node === undefined ? slot : nameOf('node', node)}`;
}

function nameOf(
  kind: ObjectKind,
  object: Service & Node & Network & { readonly Address?: string },
): string | undefined {
  if (kind === 'stack') return object.Spec?.Labels?.[NAMESPACE_LABEL];
  if (kind === 'address') return object.Address;
  if (kind === 'network' || kind === 'pool') return object.Name;
  if (kind !== 'node') return object.Spec?.Name;
  const hostname = object.Description?.Hostname ?? '';
  return PLAIN_NAME.test(hostname) ? hostname : object.ID;
}
