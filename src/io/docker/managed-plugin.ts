import { execFile } from 'node:child_process';
import { copyFile, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { Engine, EngineError } from '../engine.ts';
import { HttpError, reasonOf } from '../http-client.ts';
import { findExecutable, runCommand, SYSTEM_PATH } from '../process.ts';
import { callEngine, dial, EngineRefusal, negotiateApiVersion } from './dockerode.ts';

const run = promisify(execFile);

/** The socket that an engine expects in the plugin's directory. */
const SOCKET_NAME = 'weft.sock';
/** Where a plugin finds that directory. */
const PLUGIN_DIRECTORY = '/run/docker/plugins';
/** What the plugin is made of: a shell that makes a link and waits. */
const PROGRAMS = ['sh', 'ln', 'sleep'];
/** They and their libraries have some 5 MB. */
const ARCHIVE_BYTES_MAX = 256 * 1024 * 1024;

/** `config.json` of a plugin (Docker plugin specification v1), as far as weft says something. */
export interface PluginConfig {
  readonly description: string;
  readonly documentation: string;
  readonly entrypoint: readonly string[];
  readonly workdir: string;
  readonly interface: { readonly types: readonly string[]; readonly socket: string };
  readonly network: { readonly type: string };
  readonly linux: { readonly capabilities: readonly string[] };
}

/**
 * The plugin that stands for the agent where an engine takes no other: in Docker's Swarm mode. It does nothing but
 * to put a link to the agent's socket where the engine looks for its own, so that they speak directly.
 *
 * @param socketPath - The agent's, as the engine sees it.
 */
export function pluginConfig(socketPath: string): PluginConfig {
  const link = `ln -sfn '${socketPath.replaceAll("'", "'\\''")}' ${PLUGIN_DIRECTORY}/${SOCKET_NAME}`;
  // A shell as first process would ignore the signal by which the engine ends it.
  const script = `trap 'exit 0' TERM; ${link}; sleep infinity & wait`;
  return {
    description: 'Networks of a weft cluster, by the agent of this host',
    documentation: 'weft docker-plugin --help',
    entrypoint: ['/bin/sh', '-c', script],
    workdir: '/',
    interface: {
      types: ['docker.networkdriver/1.0', 'docker.ipamdriver/1.0'],
      socket: SOCKET_NAME,
    },
    network: { type: 'none' },
    linux: { capabilities: [] },
  };
}

/**
 * Makes the plugin in an engine, from programs of this host. It is not enabled.
 *
 * @param name - Of the plugin, which is the driver's name for the engine.
 * @throws {HttpError} if the engine does not answer, or refuses
 * @throws {Error} if a program is missing
 */
export async function createPlugin(
  engineSocketPath: string,
  name: string,
  config: PluginConfig,
): Promise<void> {
  const folder = await mkdtemp(join(tmpdir(), 'weft-plugin-'));
  try {
    await fillRoot(join(folder, 'rootfs'));
    await writeFile(join(folder, 'config.json'), JSON.stringify(config));
    const { stdout } = await run('tar', ['-C', folder, '-cf', '-', 'config.json', 'rootfs'], {
      encoding: 'buffer',
      maxBuffer: ARCHIVE_BYTES_MAX,
    });
    await uploadPlugin(new Engine(engineSocketPath, ''), name, stdout);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/** Sends a plugin's tar archive to the engine. `docker.createPlugin()` cannot send an archive. */
async function uploadPlugin(engine: Engine, name: string, archive: Buffer): Promise<void> {
  const apiVersion = await negotiateApiVersion(engine);
  try {
    await callEngine(engine, { apiVersion }, (docker) =>
      dial(docker, {
        method: 'POST',
        path: '/plugins/create?',
        options: { name },
        headers: { 'Content-Type': 'application/x-tar' },
        file: archive,
        statusCodes: { 200: true, 201: true, 204: true },
      }),
    );
  } catch (error) {
    throw toHttpError(error, engine);
  }
}

/** Converts a failed upload to the error type that the CLI reports to the user. */
function toHttpError(error: unknown, { socketPath }: Engine): unknown {
  if (error instanceof EngineRefusal) {
    return new HttpError({ code: 'STATUS', status: error.status }, error.message);
  }
  if (!(error instanceof EngineError)) return error;
  const systemCode = (error.cause as NodeJS.ErrnoException | undefined)?.code ?? 'ENOENT';
  const message = `Cannot reach the engine at ${socketPath}: ${reasonOf(systemCode)}`;
  return new HttpError({ code: 'UNREACHABLE', systemCode }, message, { cause: error });
}

/** Copies the programs with their libraries, each to where it is on this host. */
async function fillRoot(root: string): Promise<void> {
  await mkdir(join(root, PLUGIN_DIRECTORY), { recursive: true });
  for (const program of PROGRAMS) {
    const found = await findExecutable(program, SYSTEM_PATH, '/');
    if (!found.found) {
      throw new Error(`Cannot make the plugin: ${program} is not in ${SYSTEM_PATH}`);
    }
    await copyInto(root, found.path, `/bin/${program}`);
    const libraries = await runCommand(['ldd', found.path]);
    for (const [path] of libraries.matchAll(/\/\S+/g)) await copyInto(root, path, path);
  }
}

async function copyInto(root: string, from: string, to: string): Promise<void> {
  const target = join(root, to);
  await mkdir(dirname(target), { recursive: true });
  await copyFile(from, target); // follows links, and keeps the mode
}
