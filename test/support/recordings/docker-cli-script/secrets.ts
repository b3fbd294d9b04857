import type { Chapter, Step } from '../../docker/docker-cli.ts';
import { step } from './step.ts';

/** Returns the steps for secrets or for configs, which have the same commands. */
function stepsOf(kind: 'secret' | 'config'): readonly Step[] {
  return [
    step(`${kind} create first -`, { input: 'one\n' }),
    step(`${kind} create --label tier=db --label owner=me second -`, { input: 'two\n' }),
    step(`${kind} ls`),
    step(`${kind} ls -q`),
    step(`${kind} ls --filter label=tier=db --format '{{.Name}}'`),
    step(`${kind} ls --filter name=first --format '{{.Name}} {{.Labels}}'`),
    step(`${kind} ls --filter name=second --format '{{json .}}'`, {
      masks: { patterns: [[/tier=db,owner=me/g, 'owner=me,tier=db']] }, // The label order varies.
    }),
    step(`${kind} ls --filter nosuch=1`),
    step(`${kind} inspect first`),
    step(`${kind} inspect second --format '{{.Spec.Name}} {{json .Spec.Labels}}'`),
    step(`${kind} inspect --pretty second`),
    step(`${kind} inspect nosuch`),
    step(`${kind} create first -`, { input: 'again\n' }),
    step(`${kind} create bad/name -`, { input: 'x' }),
    step(`${kind} create nothing -`),
    step(`${kind} create`),
    step(`${kind} create from-a-file /none/such`),
    step(`${kind} rm first nosuch`),
    step(`${kind} rm second`),
    step(`${kind} create --template-driver golang third -`, {
      input: '{{.Service.Name}}\n',
    }),
    step(`${kind} rm third`),
    step(`${kind} ls`),
  ];
}

/** Chapter on the `docker secret` commands. */
export const SECRETS: Chapter = { name: 'secrets', steps: stepsOf('secret') };

/** Chapter on the `docker config` commands. */
export const CONFIGS: Chapter = { name: 'configs', steps: stepsOf('config') };
