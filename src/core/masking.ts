/** Text in place of a value that may be secret. */
export const MASK = '***';
/**
 * Container label that masks the image in dry runs and events. A deployment sets it unasked, and an
 * older leader refuses unknown labels that begin with `weft.`.
 */
export const SECRET_IMAGE_LABEL = 'x-weft.secret-image';
/** Value of that label if a variable's name, not the user, has asked for it. */
export const INFERRED_SECRET = 'inferred';

export function hasSecretImage(containerLabels: object = {}): boolean {
  return SECRET_IMAGE_LABEL in containerLabels;
}

/** Masks a command's first word unless it looks like a program, as `--token=x` and `A=x` do not. */
export function maskProgram(word: string): string {
  return /^[\w./][\w./+-]*$/.test(word) ? word : MASK;
}

/** Names a command's program, and masks its arguments. */
export function maskCommand([program, ...args]: readonly string[]): string {
  if (program === undefined) return '';
  return args.length === 0 ? maskProgram(program) : `${maskProgram(program)} ${MASK}`;
}
