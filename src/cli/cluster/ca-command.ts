import { incremented } from '../../core/int64.ts';
import type { SwarmSpec } from '../../protocol/docker/docker-api.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { refused, usageError } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import type { Node, Swarm } from '../common/docker-types.ts';
import { flag, type Parsed, withoutDefault } from '../common/flags.ts';
import { readPem } from '../common/input-file.ts';
import type { Terminal } from '../common/terminal.ts';
import { nonEmpty } from '../common/values.ts';
import { waitForChange } from '../service/change-progress.ts';
import { runWait } from '../service/wait-clock.ts';
import { CERT_EXPIRY, EXTERNAL_CA, withSettings } from './cluster-settings.ts';

const POLL_MS = 250;

const CA_FLAGS = [
  flag('--rotate', 'Rotate the root CA and reissue the certificates of all nodes'),
  flag(
    '--ca-cert <file>',
    'PEM file of the new root CA certificate (default: generate one)',
    nonEmpty,
  ),
  flag('--ca-key <file>', 'PEM file with the private key for --ca-cert', nonEmpty),
  withoutDefault(CERT_EXPIRY),
  EXTERNAL_CA,
  flag('-q, --quiet', 'Suppress progress output'),
  flag('-d, --detach', 'Exit immediately instead of waiting for the root rotation to converge'),
];
type CaOptions = Parsed<typeof CA_FLAGS>;

export function fillCa(command: WeftCommand, cli: Cli): void {
  command
    .addFlags(CA_FLAGS)
    .action((options: CaOptions) =>
      options.rotate === true ? rotateRoot(cli, options) : showRoot(cli, options),
    );
}

async function showRoot({ terminal, client }: Cli, options: CaOptions): Promise<void> {
  const { caCert, caKey, detach } = options;
  if ((caCert ?? caKey) !== undefined || detach === true) {
    throw usageError('Cannot use --ca-cert, --ca-key or --detach without --rotate');
  }
  if (options.certExpiry !== undefined) {
    throw usageError('Cannot use --cert-expiry without --rotate: use "weft update --cert-expiry"');
  }
  const agent = client();
  const swarm = await agent.swarm();
  terminal.write(rootOf(swarm));
  if (swarm.RootRotationInProgress !== true) return;
  terminal.writeError(`Root CA rotation in progress: ${describe(swarm, await agent.nodes())}`);
}

async function rotateRoot({ terminal, client }: Cli, options: CaOptions): Promise<void> {
  const root = await givenRoot(terminal, options);
  const agent = client();
  const swarm = await agent.swarm();
  const config = withSettings(swarm.Spec ?? {}, options).CAConfig ?? {};
  const rotation = root ?? { ForceRotate: incremented(config.ForceRotate ?? 0) };
  await agent.updateSwarm(swarm, { ...swarm.Spec, CAConfig: { ...config, ...rotation } });
  if (options.detach !== true) await waitForNodes(agent, terminal, options.quiet === true);
}

/** Reads the root CA from `--ca-cert` and `--ca-key`. Undefined if neither is given. */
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
  throw usageError('Cannot use only one of --ca-cert and --ca-key: expected both, or none');
}

/** Waits until all nodes use the new root CA, and prints it. Ctrl-C stops only the wait. */
async function waitForNodes(agent: AgentClient, terminal: Terminal, quiet: boolean): Promise<void> {
  await runWait(agent, terminal, async (deps) => {
    let shown = '';
    for (;;) {
      const swarm = await agent.swarm();
      const line = describe(swarm, await agent.nodes());
      if (line !== shown && !quiet) terminal.write(line);
      shown = line;
      if (swarm.RootRotationInProgress !== true) {
        terminal.write(rootOf(swarm));
        await waitForChange(deps);
        return;
      }
      if (!(await deps.clock.pause(POLL_MS))) {
        terminal.write('Operation continuing in background.\nUse `weft ca` to check progress.\n');
        return;
      }
    }
  });
}

/** Formats how many nodes have a certificate of the new CA. The total includes those down. */
function describe({ TLSInfo: desired }: Swarm, nodes: readonly Node[]): string {
  const others = nodes.filter(
    ({ Description: node }) => node?.TLSInfo?.CertIssuerPublicKey !== desired?.CertIssuerPublicKey,
  );
  const down = others.filter(({ Status: status }) => status?.State === 'down');
  const names = down.map((node) => node.Description?.Hostname ?? node.ID ?? '').join(', ');
  const progress = `rotated TLS certificates: ${nodes.length - others.length} out of ${nodes.length} nodes`;
  return names === '' ? `${progress}\n` : `${progress}, down: ${names}\n`;
}

function rootOf({ TLSInfo: tls }: Swarm): string {
  const root = tls?.TrustRoot?.trim() ?? '';
  if (root !== '') return `${root}\n`;
  throw refused('Cannot show the root certificate: the agent returned none');
}
