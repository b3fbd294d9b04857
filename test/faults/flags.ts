// Reads the flags of the suites `faults` and `simulation`.
import { type ParseArgsOptionsConfig, parseArgs } from 'node:util';

/** Value of `--seeds` without that flag. The runner has turned a `--seed` into this variable. */
export const DEFAULT_SEEDS: string = process.env.WEFT_TEST_SEED ?? '1-30';

export function readFlags<Options extends ParseArgsOptionsConfig>(
  options: Options,
): ReturnType<typeof parseArgs<{ options: Options }>>['values'] {
  try {
    return parseArgs({ options }).values;
  } catch (error) {
    const names = Object.keys(options).map((name) => `--${name}`);
    return refuse(`${(error as Error).message}: expected ${names.join(', ')}`);
  }
}

export function refuse(message: string): never {
  console.error(message);
  process.exit(2);
}

export function countOf(flag: string, text: string, min: number): number {
  if (/^\d+$/.test(text) && Number(text) >= min) return Number(text);
  return refuse(`Cannot use --${flag} "${text}": expected a whole number of at least ${min}`);
}

export function parseSeeds(text: string): number[] {
  return text.split(',').flatMap((part) => {
    const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(part) ?? [];
    const length = Number(last) - Number(first) + 1;
    if (!(length > 0)) refuse(`Cannot use --seeds "${text}": expected a list such as 1-30,42`);
    return Array.from({ length }, (_, index) => Number(first) + index);
  });
}
