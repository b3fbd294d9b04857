import { escapeControls } from '../../../core/control-characters.ts';
import { nearestName } from '../../../core/nearest-name.ts';

/** Error codes. Section 5 of the CNI specification defines those below 100. */
export const CNI_CODES = {
  incompatibleVersion: 1,
  unsupportedField: 2,
  invalidEnvironment: 4,
  ioFailure: 5,
  undecodable: 6,
  invalidConfig: 7,
  tryAgainLater: 11,
  unavailable: 50,
  limitedConnectivity: 51,
  conflict: 100,
  checkFailed: 101,
  /** Code of the reference plugins for all other failures. */
  internal: 999,
} as const;

export type CniFailure = keyof typeof CNI_CODES;

/** Maximum length of a value in an error message. */
const SHOWN_CHARS_MAX = 80;

/** Failure that the plugin reports to the container runtime. */
export class CniError extends Error {
  override readonly name = 'CniError';
  readonly detail: { readonly code: CniFailure };

  constructor(message: string, { code, ...options }: { readonly code: CniFailure } & ErrorOptions) {
    super(escapeControls(message), options);
    this.detail = { code };
  }
}

export function invalidValue(
  field: string,
  value: unknown,
  expected: string,
  code: CniFailure = 'invalidConfig',
): CniError {
  const problem = value === undefined ? `run without ${field}` : `use ${field} ${show(value)}`;
  return new CniError(`Cannot ${problem}: expected ${expected}`, { code });
}

/** Creates the error for a name that is not among the `known` names, and suggests `meant` or the nearest. */
export function unknownName(
  kind: string,
  [name, value]: readonly [string, unknown],
  known: readonly string[],
  meant?: string,
): CniError {
  const near = known.find((one) => one === meant) ?? nearestName(name, known);
  const hint = near === undefined ? `expected one of ${known.join(', ')}` : `did you mean ${near}?`;
  return new CniError(
    `Cannot use the ${kind} ${show(name)} with the value ${show(value)}: ${hint}`,
    { code: 'unsupportedField' },
  );
}

function show(value: unknown): string {
  const text = JSON.stringify(value);
  return text.length > SHOWN_CHARS_MAX ? `${text.slice(0, SHOWN_CHARS_MAX)}…` : text;
}
