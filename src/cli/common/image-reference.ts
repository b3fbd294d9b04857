/** Registry of image names that begin with no registry. */
export const DEFAULT_REGISTRY = 'docker.io';
/** Other name of the default registry. `docker login` saves the credentials under this name. */
export const DEFAULT_INDEX = 'index.docker.io';

/** Pattern of an image ID. An ID names no repository, so no registry can resolve an ID. */
const IMAGE_ID = /^(?:sha256:)?[0-9a-f]{64}$/;

export function isImageId(image: string): boolean {
  return IMAGE_ID.test(image);
}

export function registryOf(image: string): string {
  return splitRegistry(image).registry;
}

/**
 * Returns an image reference as Docker's client stores it: without the default registry, and with
 * the tag `latest` if the reference has neither tag nor digest.
 */
export function normalizeImage(image: string): string {
  if (isImageId(image)) return image;
  const { registry, path } = splitRegistry(image);
  const name = registry === DEFAULT_REGISTRY ? path.replace(/^library\/(?=[^/]+$)/, '') : image;
  return /[:@]/.test(path) ? name : `${name}:latest`;
}

/** Removes the digest from an image reference, such as `web:1@sha256:…`. */
export function withoutDigest(image: string): string {
  return image.replace(/@.*$/s, '');
}

/**
 * Splits off the registry. The first path component is a registry if the component has a dot, a
 * port or a capital letter, or is `localhost` (distribution `reference`: splitDockerDomain).
 */
function splitRegistry(image: string): { readonly registry: string; readonly path: string } {
  const [first = '', ...rest] = image.split('/');
  const isRegistry = rest.length > 0 && (/[.:A-Z]/.test(first) || first === 'localhost');
  if (!isRegistry) return { registry: DEFAULT_REGISTRY, path: image };
  return { registry: first === DEFAULT_INDEX ? DEFAULT_REGISTRY : first, path: rest.join('/') };
}
