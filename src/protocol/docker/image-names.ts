/** Image id, with or without `sha256:`. It names no repository, so it cannot be pulled. */
const IMAGE_ID = /^(?:sha256:)?[0-9a-f]{64}$/;
/** Parts of a name on Docker Hub that the engine omits (distribution `reference`: FamiliarName). */
const HUB_PREFIX = /^(?:(?:index\.)?docker\.io\/)?(?:library\/(?!.*\/))?/;

export interface ImageName {
  readonly name: string;
  /** Digest, or else tag. */
  readonly tag: string;
}

/** Splits a reference into repository and digest, or else tag. Undefined for an image id. */
export function imageName(reference: string): ImageName | undefined {
  if (IMAGE_ID.test(reference)) return undefined;
  const [tagged = '', digest] = reference.split('@', 2);
  // A colon before the last slash introduces the registry's port, not a tag.
  const at = tagged.lastIndexOf(':');
  const hasTag = at > tagged.lastIndexOf('/');
  const name = hasTag ? tagged.slice(0, at) : tagged;
  return { name, tag: digest ?? (hasTag ? tagged.slice(at + 1) : 'latest') };
}

/** Checks for an id or a digest. Such an image is immutable, so a local copy needs no pull. */
export function isFixedImage(reference: string): boolean {
  return IMAGE_ID.test(reference) || reference.includes('@');
}

/** Spells a reference as the engine lists it: `name:tag` or `name@digest`. */
export function listedName(reference: string): string {
  const parts = imageName(reference);
  if (parts === undefined) return reference;
  return `${parts.name.replace(HUB_PREFIX, '')}${reference.includes('@') ? '@' : ':'}${parts.tag}`;
}

/**
 * Hashes a reference with FNV-1a, alike for all its spellings. A worker can thus recognize the
 * images of other nodes' tasks, but does not receive their names.
 */
export function imageKey(reference: string): number {
  let hash = 0x811c_9dc5;
  for (const char of listedName(reference.replace(/^sha256:/, ''))) {
    hash = Math.imul(hash ^ char.charCodeAt(0), 0x0100_0193);
  }
  return hash >>> 0;
}
