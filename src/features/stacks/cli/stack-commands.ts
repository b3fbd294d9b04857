import { InvalidArgumentError } from 'commander';
import { type Cli, forEachTarget, type WeftCommand } from '../../../cli/common/command.ts';
import { choice, flag, type Parsed } from '../../../cli/common/flags.ts';
import { WAIT_CANARY_FLAG, WAIT_FLAGS } from '../../../cli/common/wait-flags.ts';
import { waitForServices } from '../../../cli/service/service-progress.ts';
import { ImageResolver, RESOLVE_MODES } from '../../../cli/spec/image-resolver.ts';
import { isStackName } from '../../../protocol/docker/namespace.ts';
import { PRIVILEGED_SERVICES_LABEL } from '../../../protocol/options/cluster-labels.ts';
import { planStack } from '../compose/stack-plan.ts';
import { writeYaml } from '../compose/write-yaml.ts';
import { DEPLOY_EXPLANATION } from './deploy-help.ts';
import { StackDeployment } from './stack-deploy.ts';
import { FILE_FLAGS, type FileFlags, readStackFiles, showWarnings } from './stack-files.ts';
import { addStackLists } from './stack-lists.ts';
import { removeStack } from './stack-remove.ts';
import { VariableMask } from './variable-mask.ts';

const DEPLOY_FLAGS = [
  ...FILE_FLAGS,
  flag('--prune', 'Remove services that are no longer in the Compose files'),
  flag('--dry-run', 'Check the stack and print what would change, without changing anything'),
  choice(
    '--resolve-image <when>',
    'Ask the registry for the digests and platforms of all images, of those that have changed in the file, or of none (default: always, but an unchanged image without a digest gets none)',
    RESOLVE_MODES,
  ),
  flag('--with-registry-auth', 'Send the registry credentials from "docker login" to the nodes'),
  ...WAIT_FLAGS,
  WAIT_CANARY_FLAG,
];
type DeployOptions = Parsed<typeof DEPLOY_FLAGS>;

export function fillStack(stack: WeftCommand, cli: Cli): void {
  stack
    .command('config')
    .description('Print the merged Compose files with variables resolved')
    .addFlags(FILE_FLAGS)
    .option('--skip-interpolation', 'Leave variables unresolved')
    .action(async (options: FileFlags) => {
      const project = await readStackFiles(cli.terminal, options, undefined);
      showWarnings(cli.terminal, project.files.warnings);
      cli.terminal.write(writeYaml(project.model, options.skipInterpolation));
    });
  addDeployCommand(stack, cli);
  addStackLists(stack, cli, stackName);
  stack
    .command('rm')
    .aliases(['remove', 'down'])
    .description('Remove one or more stacks')
    .argument('<stack...>', 'Name of the stack')
    .option(
      '-d, --detach',
      'Wait for the tasks to stop only if the stack has networks to remove; --detach=false always waits',
      true,
    )
    .action((names: string[], { detach }: { readonly detach: boolean }) =>
      forEachTarget(names, (name) =>
        removeStack(cli.client(), cli.terminal, stackName(name), detach),
      ),
    );
}

function addDeployCommand(stack: WeftCommand, cli: Cli): void {
  stack
    .command('deploy')
    .alias('up')
    .description('Deploy a new stack or update an existing stack')
    .argument('<stack>', 'Name of the stack', stackName)
    .addFlags(DEPLOY_FLAGS)
    .explain(DEPLOY_EXPLANATION)
    .action((name: string, options: DeployOptions) => {
      if (!options.dryRun) return deployStack(cli, name, options);
      const mask = new VariableMask();
      return mask.guard(cli.terminal, (terminal) =>
        deployStack({ ...cli, terminal }, name, options, mask),
      );
    });
}

function stackName(text: string): string {
  if (isStackName(text)) return text;
  throw new InvalidArgumentError('expected a name of letters, digits, "-" and "_"');
}

async function deployStack(
  cli: Cli,
  name: string,
  options: DeployOptions,
  dryRun?: VariableMask,
): Promise<void> {
  const { terminal } = cli;
  const onVariable = (variable: string, value: string) => dryRun?.add(variable, value);
  const project = await readStackFiles(terminal, { ...options, onVariable }, name);
  const client = cli.client();
  const { Spec: cluster } = await client.swarm();
  const allowsHostConfig = cluster?.Labels?.[PRIVILEGED_SERVICES_LABEL] === 'on';
  const plan = await planStack(name, project, { allowsHostConfig });
  showWarnings(terminal, plan.warnings);
  const images = new ImageResolver(client, terminal, options);
  const deployment = new StackDeployment(client, terminal, images, plan);
  const deployed = await deployment.run({ ...options, dryRun });
  const awaitsPruned = options.prune && !options.dryRun && !options.detach;
  const leftovers = awaitsPruned ? await deployment.leftovers(deployed) : [];
  await waitForServices(client, terminal, [...deployed, ...leftovers], options);
}
