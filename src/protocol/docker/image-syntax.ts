/** Maximum length of an image name (distribution `reference`: NameTotalLengthMax). */
const NAME_LENGTH_MAX = 255;
/** Maximum length of a full image reference: name, tag and the longest digest. */
const LENGTH_MAX = 600;
const DOMAIN_PART = '(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])';
const DOMAIN = `(?:${DOMAIN_PART}(?:\\.${DOMAIN_PART})*|\\[[a-fA-F0-9:]+\\])(?::[0-9]+)?`;
const PATH_PART = '[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*';
const TAG = '[\\w][\\w.-]{0,127}';
const DIGEST = '[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}';
const REFERENCE = new RegExp(
  `^((?:${DOMAIN}/)?${PATH_PART}(?:/${PATH_PART})*)(?::${TAG})?(?:@${DIGEST})?$`,
);
const IMAGE_ID = /^[a-f0-9]{64}$/;

/** Checks the syntax of a reference (distribution `reference`: ParseNormalizedNamed). */
export function isImageReference(text: string): boolean {
  const name = text.length > LENGTH_MAX ? undefined : REFERENCE.exec(text)?.[1];
  return name !== undefined && name.length <= NAME_LENGTH_MAX && !IMAGE_ID.test(text);
}
