// Runs a guide's steps as a user does who has one terminal open on each host.
import type { Test } from 'tap';
import { hostsOf, stepRunner, stepsOf } from '../guide-steps.ts';
import { eventually } from './cluster.ts';
import type { Output } from './lab.ts';

/** Timeout of a wait that a guide asks for. */
const WAIT_MS = 300_000;
/** Step whose effect lasts for the later steps of its terminal. */
const LASTING = /^(?:cd |\w+\(\) )/;

export interface Terminal {
  /** Name of the host in the guide's comments. */
  readonly name: string;
  /** Runs a program on the host. */
  readonly exec: (command: readonly string[]) => Promise<Output>;
  /** Shell script that precedes each step. */
  readonly profile: string;
  /** Stand-in for `systemctl restart` of one unit. */
  readonly restart?: (unit: string) => Promise<void>;
}

/** Replaces the parts of a step that the lab lacks. */
type Fill = (step: string, hostName: string) => string | Promise<string>;

/**
 * Returns the steps of a guide that have yet to run, and the functions that run them.
 *
 * @param terminals - The first runs the steps that name no host. A step for several hosts runs there
 *   last, and has the output of its last host. `# on every node` names all the others.
 */
export function followGuide(t: Test, guide: string, terminals: readonly Terminal[], fill: Fill) {
  const steps = stepsOf(guide);
  const names = terminals.map(({ name }) => name);
  const shells = terminals.map(open);

  async function outputsOf(step: string): Promise<Output[]> {
    const comment = step.replace('# on every node', '# on every other host');
    const outputs: Output[] = [];
    for (const name of hostsOf(comment, names, names[0]!).reverse()) {
      outputs.push(await shells[names.indexOf(name)]!(await fill(step, name)));
    }
    return outputs;
  }

  const shell = async (step: string): Promise<Output> => (await outputsOf(step)).at(-1)!;
  const upTo = stepRunner(t, steps, shell);

  /** Repeats the next step until it prints `pattern` on all its hosts, and then takes that step. */
  async function repeatUntil(pattern: RegExp): Promise<string> {
    const { command } = steps[0]!;
    let last: unknown;
    const probe = async () => {
      const outputs = await outputsOf(command);
      last = outputs.map(({ stdout }) => stdout).join('');
      return outputs.every(({ stdout }) => pattern.test(stdout)) || undefined;
    };
    const note = (error: unknown) => {
      last = error;
      return undefined;
    };
    await eventually(String(pattern), () => probe().catch(note), WAIT_MS).catch((cause) => {
      throw new Error(`Expected ${pattern} from "${command}", got: ${last}`, { cause });
    });
    return await upTo('');
  }

  return { steps, shell, upTo, repeatUntil };
}

/** Returns a shell whose two streams of output arrive in `stdout`, in the order of a terminal. */
function open({ exec, profile, restart }: Terminal): (command: string) => Promise<Output> {
  let start = `exec </dev/null 2>&1; set -e -o pipefail; export no_proxy='*'\n${profile}`;
  return async (command) => {
    const units = /^systemctl restart ([\w ]+?) *(?:#|$)/.exec(command)?.[1]?.split(' ');
    if (units !== undefined && restart !== undefined) {
      await Promise.all(units.map(restart));
      return { stdout: '', stderr: '' };
    }
    const output = await exec(['bash', '--norc', '-c', `${start}\n${command}`]).catch(
      (error: Error & Output) => {
        throw Object.assign(error, { message: `Cannot run "${command}": ${error.stdout}` });
      },
    );
    if (LASTING.test(command)) start += `\n${command}`;
    return output;
  };
}
