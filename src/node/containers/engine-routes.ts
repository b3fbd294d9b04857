import { withoutVersion } from '../../manager/api/version-routing.ts';

/** First parts of paths that are weft's: the swarm family of the Docker Engine API, and its own. */
const FAMILIES: readonly string[] = [
  ...['swarm', 'nodes', 'services', 'tasks', 'secrets', 'configs'],
  ...['weft', 'openapi.json'],
];
/** Paths that weft answers together with the engine, and their methods. */
const SHARED: readonly (readonly [methods: string, path: RegExp])[] = [
  ['GET HEAD', /^\/_ping$/],
  ['GET HEAD', /^\/(version|info|events|networks)$/],
  ['POST', /^\/networks\/(create|prune)$/],
  ['GET HEAD DELETE', /^\/networks\/[^/]+$/],
];

/**
 * Whether a request is for the Docker engine alone: all that is neither weft's nor answered by both.
 *
 * @param path - Without query.
 */
export function isForEngine(method: string, path: string): boolean {
  const plain = withoutVersion(path);
  const [, family = ''] = plain.split('/');
  if (FAMILIES.includes(family)) return false;
  return !SHARED.some(
    ([methods, shared]) => methods.split(' ').includes(method) && shared.test(plain),
  );
}
