import { parseBase64, toBase64 } from '../core/base64.ts';
import { refused } from './cli-error.ts';
import type { Terminal } from './terminal.ts';

/** Maximum size of the file; `docker login` writes less. */
const CONFIG_BYTES_MAX = 1024 * 1024;
const DOCKER_HUB = 'docker.io';
/** The name under which `docker login` keeps the login of Docker Hub. */
const DOCKER_HUB_KEY = 'index.docker.io';

/** The parts of Docker's `config.json` that concern logins. */
interface DockerConfig {
  readonly auths?: Readonly<Record<string, Login>>;
  readonly credsStore?: string;
  readonly credHelpers?: Readonly<Record<string, string>>;
}

interface Login {
  /** `user:password` in base64. */
  readonly auth?: string;
  readonly identitytoken?: string;
}

/**
 * Reads the login for an image's registry that `docker login` left.
 *
 * @returns the value of an `X-Registry-Auth` header; without a login it has empty fields
 * @throws {CliError} if the login is kept by a credential helper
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
    // The error quotes what was read, which may be a password.
  }
  throw refused(`Cannot read ${file}: expected a JSON object`);
}

/** The first part of an image's name is a registry if it has a dot or port, or is `localhost`. */
function registryOf(image: string): string {
  const [first = '', ...rest] = image.split('/');
  const isRegistry = rest.length > 0 && (/[.:]/.test(first) || first === 'localhost');
  return isRegistry ? first : DOCKER_HUB;
}

/** `https://registry.example.com/v1/` as `registry.example.com`. */
function hostOf(key: string): string {
  return key.replace(/^https?:\/\//, '').replace(/\/.*$/, '');
}
