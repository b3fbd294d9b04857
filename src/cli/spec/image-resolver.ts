import { HttpError } from '../../io/http/http-client.ts';
import { dockerRefusalOf, isRegistryDenial } from '../../protocol/docker/docker-refusals.ts';
import { IMAGE_LABEL } from '../../protocol/docker/namespace.ts';
import { RUNTIME_LABEL } from '../../protocol/options/runtimes.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { isExpected, refused } from '../common/cli-error.ts';
import type { DistributionInspect, ServiceSpec, TaskSpec } from '../common/docker-types.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { isImageId, normalizeImage, registryOf, withoutDigest } from '../common/image-reference.ts';
import { isEarlierScript } from '../common/release-0.2.0-scripts.ts';
import type { Terminal } from '../common/terminal.ts';
import { readRegistryAuth } from './registry-auth.ts';

export const RESOLVE_MODES = ['always', 'changed', 'never'] as const;
export type ResolveMode = (typeof RESOLVE_MODES)[number];

/**
 * Timeout of a registry lookup that the user did not ask for. The timeout is short, because a
 * firewall may silently drop the requests of a cluster without internet access.
 */
const DEFAULT_TIMEOUT_MS = 10_000;
/** Timeout of a registry lookup with `--resolve-image`. */
const REQUESTED_TIMEOUT_MS = 60_000;

export interface ImageOptions {
  readonly withRegistryAuth?: boolean | undefined;
  /**
   * Images to look up in their registries. The default is like `always`, except that an unchanged
   * image without a digest gets none. A new digest would replace the service's tasks.
   */
  readonly resolveImage?: ResolveMode | undefined;
  /** True if the command line names the image, which thus asks for its tag's current digest. */
  readonly isNamed?: boolean;
}

export const IMAGE_FLAGS = [
  flag('--with-registry-auth', 'Send the registry credentials from "docker login" to the nodes'),
  flag('--no-resolve-image', "Do not ask the registry for the image's digest and platforms"),
];
export type ImageFlags = Parsed<typeof IMAGE_FLAGS>;

/** Converts the flags of {@link addImageFlags} to the options of an {@link ImageResolver}. */
export function toImageOptions({ withRegistryAuth, resolveImage }: ImageFlags): ImageOptions {
  const mode = resolveImage === false ? 'never' : undefined;
  return { withRegistryAuth, resolveImage: mode, isNamed: true };
}

type Platforms = NonNullable<NonNullable<TaskSpec['Placement']>['Platforms']>;

/** Image reference of a service, and the platforms that the image supports, if known. */
interface Image {
  readonly reference: string;
  readonly platforms?: Platforms | undefined;
}

interface FailedLookup {
  readonly reason: string;
  /** True if the registry demands other credentials. Unlike an outage, that does not pass. */
  readonly isDenied?: boolean;
  /** True if the host has no engine, and nobody has asked for a lookup. */
  readonly isSkipped?: boolean;
}

/**
 * Resolver that pins the images of services to digests, so that all nodes run the same image. The
 * engine of the agent's host asks the registry.
 */
export class ImageResolver {
  readonly #client: AgentClient;
  readonly #terminal: Terminal;
  readonly #options: ImageOptions;
  /** Lookups by image reference. The map is BOUNDED by the services of one command. */
  readonly #lookups = new Map<string, Promise<Image | FailedLookup>>();
  /** Credentials by registry. The map is BOUNDED by the services of one command. */
  readonly #auths = new Map<string, Promise<string>>();
  /**
   * Registries that did not respond in time. The resolver skips their other images. The set is
   * BOUNDED by the services of one command.
   */
  readonly #silent = new Set<string>();

  constructor(client: AgentClient, terminal: Terminal, options: ImageOptions) {
    this.#client = client;
    this.#terminal = terminal;
    this.#options = options;
  }

  /**
   * Returns the `X-Registry-Auth` header, but only with `--with-registry-auth`, and not for a
   * service of processes. Throws a `CliError` if the credentials are unreadable.
   */
  async registryAuth(spec: ServiceSpec): Promise<string | undefined> {
    const image = imageOf(spec);
    return image === undefined ? undefined : await this.#auth(image.reference);
  }

  /**
   * Returns a service spec with the digest and the platforms of its image. After a failed lookup,
   * prints a warning and keeps the digest of an unchanged image.
   *
   * @param stored - Current spec of the service, if the service exists.
   * @throws {CliError} if the credentials are unreadable, or a kept digest would hide a deployment
   */
  async resolve<Spec extends ServiceSpec>(spec: Spec, stored?: ServiceSpec): Promise<Spec> {
    const given = imageOf(spec)?.reference;
    if (given === undefined) return spec;
    const { resolveImage: mode } = this.#options;
    const reference = normalizeImage(given);
    const current = imageOf(stored);
    const kept = current !== undefined && isSameImage(reference, current) ? current : undefined;
    if (current !== undefined && (mode === 'changed' || mode === 'never')) {
      // A stack keeps the image from `service update --image` until its Compose file changes.
      const isSameInFile = given === stored?.Labels?.[IMAGE_LABEL];
      if (isSameInFile || kept !== undefined) return withImage(spec, current);
    }
    const staysUnpinned =
      !this.#mustFollowTags && mode === undefined && kept?.reference.includes('@') === false;
    const isSkipped = mode === 'never' || staysUnpinned || isImageId(reference);
    if (isSkipped) return withImage(spec, kept ?? { reference });
    const found = await this.#lookUp(
      reference,
      kept !== undefined || isPinnedAt(reference, current),
    );
    if (!('reason' in found)) return withImage(spec, found);
    if (kept !== undefined && !reference.includes('@')) this.#keep(spec, kept, found);
    return withImage(spec, kept ?? { reference });
  }

  get #mustFollowTags(): boolean {
    const { isNamed, resolveImage } = this.#options;
    return (isNamed === true || resolveImage === 'always') && !isEarlierScript(this.#terminal);
  }

  /**
   * Lets a service keep its image although the tag may have moved, or throws. An image without a
   * digest only gets the warning, because it may be in no registry.
   */
  #keep({ Name }: ServiceSpec, { reference }: Image, failure: FailedLookup): void {
    const { reason, isDenied, isSkipped } = failure;
    const isPinned = reference.includes('@');
    if (isSkipped && !isPinned) return;
    const isFatal = this.#mustFollowTags || (isDenied && !isEarlierScript(this.#terminal));
    if (!(isFatal && isPinned)) {
      this.#terminal.writeError(`Warning: service ${Name} keeps its image ${reference}\n`);
      return;
    }
    const way = this.#options.isNamed
      ? '--no-resolve-image to let the nodes pull the tag'
      : '--resolve-image changed to keep the image';
    const login = isDenied ? `"docker login ${registryOf(reference)}", or ` : '';
    throw refused(
      `Cannot tell whether the tag ${withoutDigest(reference)} of service ${Name} has moved (${reason}): use ${login}${way}`,
    );
  }

  #auth(reference: string): Promise<string> | undefined {
    return this.#options.withRegistryAuth === true ? this.#login(reference) : undefined;
  }

  #login(reference: string): Promise<string> {
    const registry = registryOf(reference);
    const auth = this.#auths.get(registry) ?? readRegistryAuth(this.#terminal, reference);
    this.#auths.set(registry, auth);
    return auth;
  }

  #lookUp(reference: string, isDeployed: boolean): Promise<Image | FailedLookup> {
    const key = JSON.stringify([reference, isDeployed]);
    const lookup = this.#lookups.get(key) ?? this.#find(reference, isDeployed);
    this.#lookups.set(key, lookup);
    return lookup;
  }

  /**
   * Asks the registry, and warns of a failure. A deployed service may have credentials that the API
   * does not show, so its lookup takes the client's login if the registry demands one.
   */
  async #find(reference: string, isDeployed: boolean): Promise<Image | FailedLookup> {
    const auth = await this.#auth(reference);
    let found = await this.#askRegistry(reference, auth);
    if ('reason' in found && found.isDenied && isDeployed && auth === undefined) {
      // Nobody has asked for the login, so the registry's refusal says more than a helper's failure.
      const login = await this.#login(reference).catch((error: unknown) => {
        if (isExpected(error)) return undefined;
        throw error;
      });
      if (login !== undefined) found = await this.#askRegistry(reference, login);
    }
    if ('reason' in found && !found.isSkipped) {
      this.#terminal.writeError(
        `Warning: image ${reference} could not be accessed on a registry to record its digest: ${found.reason}\n`,
      );
    }
    return found;
  }

  async #askRegistry(reference: string, auth: string | undefined): Promise<Image | FailedLookup> {
    const isRequested = this.#options.resolveImage !== undefined;
    const timeoutMs = isRequested ? REQUESTED_TIMEOUT_MS : DEFAULT_TIMEOUT_MS;
    const registry = registryOf(reference);
    if (this.#silent.has(registry)) return { reason: `${registry} does not respond` };
    try {
      const { Descriptor, Platforms } = await this.#client.distribution(reference, auth, timeoutMs);
      const digest = Descriptor?.digest;
      if (digest === undefined) return { reason: 'the response has no digest' };
      const pinned = reference.includes('@') ? reference : `${reference}@${digest}`;
      return { reference: pinned, platforms: toPlatforms(Platforms ?? []) };
    } catch (error) {
      if (!(error instanceof HttpError) || error.detail.code === 'UNREACHABLE') throw error;
      if (hasNoEngine(error)) return { reason: error.message, isSkipped: !isRequested };
      if (error.detail.code !== 'TIMED_OUT')
        return { reason: error.message, isDenied: isDenied(error) };
      this.#silent.add(registry);
      return { reason: `no response within ${timeoutMs / 1_000}s` };
    }
  }
}

/** Returns the image of a service of containers. A service of processes has at most a placeholder. */
function imageOf(spec: ServiceSpec | undefined): Image | undefined {
  const { ContainerSpec, Placement } = spec?.TaskTemplate ?? {};
  if (!ContainerSpec?.Image || spec?.Labels?.[RUNTIME_LABEL] === 'process') return undefined;
  return { reference: ContainerSpec.Image, platforms: Placement?.Platforms };
}

function isSameImage(reference: string, current: Image): boolean {
  const stored = normalizeImage(current.reference);
  return reference === stored || reference === withoutDigest(stored);
}

/** Checks whether a service pulls by digest from the registry of `reference`. */
function isPinnedAt(reference: string, current: Image | undefined): boolean {
  return (
    current?.reference.includes('@') === true &&
    registryOf(current.reference) === registryOf(reference)
  );
}

function withImage<Spec extends ServiceSpec>(spec: Spec, { reference, platforms }: Image): Spec {
  const { TaskTemplate: template } = spec;
  return {
    ...spec,
    TaskTemplate: {
      ...template,
      ContainerSpec: { ...template?.ContainerSpec, Image: reference },
      ...(platforms?.length ? { Placement: { ...template?.Placement, Platforms: platforms } } : {}),
    },
  };
}

/** Converts the platforms of an image index as Docker's client does (moby `client/service_create.go`). */
function toPlatforms(listed: NonNullable<DistributionInspect['Platforms']>): Platforms {
  const platforms = listed
    // An index lists its attestations under the platform `unknown`.
    .filter(({ os, architecture }) => os !== 'unknown' && architecture !== 'unknown')
    // Nodes report 32-bit ARM with a variant, such as `armv7l`, which would not match `arm`.
    .map(({ os = '', architecture = '' }) => ({
      ...(/^(arm)?$/i.test(architecture) ? {} : { Architecture: architecture }),
      ...(os === '' ? {} : { OS: os }),
    }));
  return [...new Map(platforms.map((platform) => [JSON.stringify(platform), platform])).values()];
}

/** Without an engine to ask a registry, a 404 is about the route, and not about the image. */
function hasNoEngine({ detail, message }: HttpError): boolean {
  if (detail.code !== 'STATUS') return false;
  const isAboutRoute =
    dockerRefusalOf(message) === 'NO_ROUTE' || message.includes('/distribution/');
  return detail.status === 501 || (detail.status === 404 && isAboutRoute);
}

function isDenied({ detail, message }: HttpError): boolean {
  if (detail.code !== 'STATUS') return false;
  return detail.status === 401 || detail.status === 403 || isRegistryDenial(message);
}
