import { parseBase64, toBase64 } from '../core/base64.ts';
import { refused } from './cli-error.ts';
import type { Terminal } from './terminal.ts';

/** Maximum size of Docker's `config.json`. The file that `docker login` writes is much smaller. */
const CONFIG_BYTES_MAX = 1024 * 1024;
const DOCKER_HUB = 'docker.io';
/** Registry name under which `docker login` saves the credentials for Docker Hub. */
const DOCKER_HUB_KEY = 'index.docker.io';

/** Fields of Docker's `config.json` that concern registry credentials. */
interface DockerConfig {
  readonly auths?: Readonly<Record<string, Login>>;
  readonly credsStore?: string;
  readonly credHelpers?: Readonly<Record<string, string>>;
}

interface Login {
  /** Registry credentials as `user:password` in base64. */
  readonly auth?: string;
  readonly identitytoken?: string;
}

/**
 * Reads the credentials that `docker login` saved for an image's registry.
 *
 * @returns the value for the `X-Registry-Auth` header, with empty fields if there are no
 *   credentials
 * @throws {CliError} if a credential helper stores the credentials
 */
export async function readRegistryAuth(terminal: Terminal, image: string): Promise<string> {
  const { env } = terminal;
  const directory = env.DOCKER_CONFIG || `${env.HOME ?? ''}/.docker`;
  const file = `${directory}/config.json`;
  const config = parseConfig(file, await terminal.readFile(file, CONFIG_BYTES_MAX));
  const registry = registryOf(image);
  const key = registry === DOCKER_HUB ? DOCKER_HUB_KEY : registry;
  const logins = Object.entries(config.auths ?? {});
  const login = logins.find(([name]) => hostOf(name) === key)?.[1] ?? {};
  const helper = config.credHelpers?.[key] ?? config.credsStore;
  if (login.auth === undefined && login.identitytoken === undefined && helper !== undefined) {
    throw refused(
      `Cannot use --with-registry-auth: docker-credential-${helper} keeps the login for ${registry}, ` +
        `expected it in ${file}; Docker's client can pass it on: docker -H unix:///run/weft/weft.sock service …`,
    );
  }
  const text = new TextDecoder().decode(parseBase64(login.auth ?? ''));
  const split = text.indexOf(':');
  const fields = {
    username: text.slice(0, Math.max(0, split)),
    password: text.slice(split + 1),
    serveraddress: registry,
    ...(login.identitytoken === undefined ? {} : { identitytoken: login.identitytoken }),
  };
  const json = new TextEncoder().encode(JSON.stringify(fields));
  return toBase64(json).replaceAll('+', '-').replaceAll('/', '_');
}

function parseConfig(file: string, data: Uint8Array | undefined): DockerConfig {
  if (data === undefined) return {};
  try {
    const config: unknown = JSON.parse(new TextDecoder().decode(data));
    if (typeof config === 'object' && config !== null) return config;
  } catch {
    // Discard the JSON parser's error, because it quotes Docker's config.json and could reveal a
    // password.
  }
  throw refused(`Cannot read ${file}: expected a JSON object`);
}

/**
 * Returns an image's registry. The first path component is a registry if it has a dot or port, or
 * is `localhost`.
 */
function registryOf(image: string): string {
  const [first = '', ...rest] = image.split('/');
  const isRegistry = rest.length > 0 && (/[.:]/.test(first) || first === 'localhost');
  return isRegistry ? first : DOCKER_HUB;
}

/**
 * Extracts the host from a registry URL in Docker's `config.json`:
 * `https://registry.example.com/v1/` yields `registry.example.com`.
 */
function hostOf(key: string): string {
  return key.replace(/^https?:\/\//, '').replace(/\/.*$/, '');
}
