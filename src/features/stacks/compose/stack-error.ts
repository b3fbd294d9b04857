import { formatPath, NOWHERE, type Place, type TreePath } from './tree.ts';

/** Error or warning about a Compose file. */
export interface Problem {
  readonly place: Place;
  /** Offending field, such as `services.web.image`. Empty for the whole file. */
  readonly path: TreePath;
  /** Text that usually states the actual and the expected value. */
  readonly message: string;
}

/** Maximum number of Compose file errors listed in one error message. */
const PROBLEMS_MAX = 20;

/** Error for invalid Compose files. It is thrown before any change to the cluster. */
export class StackError extends Error {
  override readonly name = 'StackError';
  readonly detail: { readonly code: 'STACK'; readonly problems: readonly Problem[] };

  constructor(problems: readonly Problem[], options?: ErrorOptions) {
    const sorted = sortProblems(problems);
    const lines = sorted.slice(0, PROBLEMS_MAX).map(formatProblem);
    const more = sorted.length - lines.length;
    super([...lines, ...(more > 0 ? [`… and ${more} more`] : [])].join('\n'), options);
    this.detail = { code: 'STACK', problems: sorted };
  }
}

export function stackError(
  place: Place,
  path: TreePath,
  message: string,
  options?: ErrorOptions,
): StackError {
  return new StackError([{ place, path, message }], options);
}

/**
 * Formats a Compose error or warning as `stack.yml:14: services.web.ports[0]: expected …` or
 * `stack.yml:14: services.web.build is …`.
 */
export function formatProblem({ place, path, message }: Problem): string {
  const joint = /^(is|has) /.test(message) ? ' ' : ': ';
  const where = path.length === 0 ? '' : `${formatPath(path)}${joint}`;
  const line = place === NOWHERE ? '' : `${place.file}:${place.line}: `;
  return `${line}${where}${message}`;
}

/** Sorts Compose errors and warnings by file and line, and removes duplicates. */
export function sortProblems(problems: readonly Problem[]): Problem[] {
  const byText = new Map(problems.map((problem) => [formatProblem(problem), problem]));
  return [...byText.values()].sort(
    (a, b) => compareTexts(a.place.file, b.place.file) || a.place.line - b.place.line,
  );
}

/** Compares UTF-16 code units, as `sort()` does. The order does not depend on the locale. */
export function compareTexts(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
