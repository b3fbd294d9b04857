import type { OptionRow } from './option.ts';

export const SECRET_IMAGE_OPTION = {
  label: 'weft.secret-image',
  expected: 'any text',
  help: "Masks the image's name in dry runs, and in the events of the service and its containers",
  gate: undefined, // A deployment sets the label unasked, so an older node must not fail it.
} as const satisfies OptionRow;

/** Checks the labels of a container. */
export function hasSecretImage(labels: object = {}): boolean {
  return SECRET_IMAGE_OPTION.label in labels;
}
