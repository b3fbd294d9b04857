import type { SwarmSpec } from '../core/docker-api.ts';
import type { AgentClient } from './agent-client.ts';
import { refused, usageError } from './cli-error.ts';
import type { Cli, WeftCommand } from './command.ts';
import type { Node, Swarm } from './docker-types.ts';
import { readPem } from './input-file.ts';
import type { Terminal } from './terminal.ts';
import { nonEmpty } from './values.ts';

/** Pause between two looks at the nodes, in milliseconds. */
const POLL_MS = 250;

interface CaOptions {
  readonly rotate?: boolean;
  readonly caCert?: string;
  readonly caKey?: string;
  readonly detach?: boolean;
}

/** Fills `ca`. */
export function fillCa(command: WeftCommand, cli: Cli): void {
  command
    .option('--rotate', 'Replace the root certificate, and the certificates of all nodes')
    .option('--ca-cert <file>', 'Root certificate to change over to (default a new one)', nonEmpty)
    .option('--ca-key <file>', 'Key of that certificate', nonEmpty)
    .option('-d, --detach', 'Exit at once, and do not wait for the nodes')
    .action((options: CaOptions) =>
      options.rotate === true ? rotateRoot(cli, options) : showRoot(cli, options),
    );
}

async function showRoot({ terminal, client }: Cli, options: CaOptions): Promise<void> {
  const { caCert, caKey, detach } = options;
  if ((caCert ?? caKey ?? detach) !== undefined) {
    throw usageError('Cannot use --ca-cert, --ca-key or --detach without --rotate');
  }
  const agent = client();
  const swarm = await agent.swarm();
  terminal.write(rootOf(swarm));
  if (swarm.RootRotationInProgress !== true) return;
  terminal.writeError(`A change of the root is under way: ${describe(swarm, await agent.nodes())}`);
}

async function rotateRoot({ terminal, client }: Cli, options: CaOptions): Promise<void> {
  const root = await givenRoot(terminal, options);
  const agent = client();
  const swarm = await agent.swarm();
  const config = swarm.Spec?.CAConfig ?? {};
  const wish = root ?? { ForceRotate: (config.ForceRotate ?? 0) + 1 };
  await agent.updateSwarm(swarm, { ...swarm.Spec, CAConfig: { ...config, ...wish } });
  if (options.detach !== true) await waitForNodes(agent, terminal);
}

/** @returns undefined if the cluster is to make one */
async function givenRoot(
  terminal: Terminal,
  { caCert, caKey }: CaOptions,
): Promise<SwarmSpec['CAConfig']> {
  if (caCert === undefined && caKey === undefined) return undefined;
  if (caCert !== undefined && caKey !== undefined) {
    return {
      SigningCACert: await readPem(terminal, caCert),
      SigningCAKey: await readPem(terminal, caKey),
    };
  }
  throw usageError('Cannot use one of --ca-cert and --ca-key: expected both, or none');
}

/** Prints the new root when all nodes have changed over. Ctrl-C ends the wait, not the change. */
async function waitForNodes(agent: AgentClient, terminal: Terminal): Promise<void> {
  const interrupt = new AbortController();
  const restore = terminal.onInterrupt(() => interrupt.abort());
  let shown = '';
  try {
    for (;;) {
      const swarm = await agent.swarm();
      const line = describe(swarm, await agent.nodes());
      if (line !== shown) terminal.write(line);
      shown = line;
      if (swarm.RootRotationInProgress !== true) {
        terminal.write(rootOf(swarm));
        return;
      }
      await terminal.sleep(POLL_MS, interrupt.signal);
      if (interrupt.signal.aborted) {
        terminal.write('Operation continuing in background.\nUse `weft ca` to check progress.\n');
        return;
      }
    }
  } finally {
    restore();
  }
}

/** How many nodes have certificates of the root that is wanted. Those that are down are waited for, too. */
function describe({ TLSInfo: wanted }: Swarm, nodes: readonly Node[]): string {
  const others = nodes.filter(
    ({ Description: node }) => node?.TLSInfo?.CertIssuerPublicKey !== wanted?.CertIssuerPublicKey,
  );
  const down = others.filter(({ Status: status }) => status?.State === 'down');
  const names = down.map((node) => node.Description?.Hostname ?? node.ID ?? '').join(', ');
  const progress = `rotated TLS certificates: ${nodes.length - others.length} out of ${nodes.length} nodes`;
  return names === '' ? `${progress}\n` : `${progress}, down: ${names}\n`;
}

function rootOf({ TLSInfo: tls }: Swarm): string {
  const root = tls?.TrustRoot?.trim() ?? '';
  if (root !== '') return `${root}\n`;
  throw refused('Cannot show the root certificate: the agent gave none');
}
