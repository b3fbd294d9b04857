import { execFile } from 'node:child_process';
import { copyFile, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { Readable } from 'node:stream';
import { promisify } from 'node:util';
import { operationFailed } from '../../../core/coded-error.ts';
import {
  callEngine,
  dial,
  EngineRefusal,
  negotiateApiVersion,
} from '../../../io/docker/dockerode.ts';
import { Engine, EngineError } from '../../../io/docker/engine.ts';
import { HttpError, reasonOf } from '../../../io/http/http-client.ts';
import { isInContainer } from '../../../io/linux/container-host.ts';
import { findExecutable, runCommand, SYSTEM_PATH } from '../../../io/process.ts';

const run = promisify(execFile);

/** Name of the socket that the engine expects in the plugin's socket directory. */
const SOCKET_NAME = 'weft.sock';
/** Directory inside the plugin where the engine expects its socket. */
const PLUGIN_DIRECTORY = '/run/docker/plugins';
/** Programs that the plugin needs. It is a shell script that creates a symlink and waits. */
const PROGRAMS = ['sh', 'ln', 'sleep'];
/** Maximum size of the plugin's tar archive. The programs and their libraries take about 5 MB. */
const ARCHIVE_BYTES_MAX = 256 * 1024 * 1024;

/** Fields of a plugin's `config.json` that weft sets (Docker plugin specification v1). */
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
 * Returns the configuration of weft's managed plugin. It just links the expected socket to
 * `socketPath` (the agent's, as the engine sees it), so the engine connects directly.
 */
export function pluginConfig(socketPath: string): PluginConfig {
  const link = `ln -sfn '${socketPath.replaceAll("'", "'\\''")}' ${PLUGIN_DIRECTORY}/${SOCKET_NAME}`;
  // Without the trap, a shell that runs as PID 1 would ignore Docker's stop signal.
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
 * Builds weft's Docker plugin from this host's `sh`, `ln` and `sleep`, and installs the plugin in a
 * Docker Engine. Does not enable the plugin.
 *
 * @param name - Name of the plugin, which the engine also uses as the driver name.
 * @throws {EngineError} if the engine does not respond to the ping
 * @throws {HttpError} if the upload fails or the engine refuses the plugin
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
        // Upload the plugin with chunked encoding. With a Content-Length, the engine closes the
        // connection right after an error response. The upload would then fail before that response
        // is read.
        file: Readable.from([archive]),
        statusCodes: { 200: true, 201: true, 204: true },
      }),
    );
  } catch (error) {
    throw toHttpError(error, engine);
  }
}

/** Converts the error of an upload to the type that the CLI reports. */
function toHttpError(error: unknown, { socketPath }: Engine): unknown {
  if (error instanceof EngineRefusal) {
    return new HttpError({ code: 'STATUS', status: error.status }, error.message);
  }
  if (!(error instanceof EngineError)) return error;
  const systemCode = (error.cause as NodeJS.ErrnoException | undefined)?.code ?? 'ENOENT';
  const message = `Cannot reach the engine at ${socketPath}: ${reasonOf(systemCode)}`;
  return new HttpError({ code: 'UNREACHABLE', systemCode }, message, { cause: error });
}

/** Copies the programs to `/bin`, and their libraries to the same paths as on this host. */
async function fillRoot(root: string): Promise<void> {
  if (isInContainer()) {
    throw new Error(
      "Cannot create the plugin in weft's image: expected weft installed on the host",
    );
  }
  await mkdir(join(root, PLUGIN_DIRECTORY), { recursive: true });
  for (const program of PROGRAMS) {
    const found = await findExecutable(program, SYSTEM_PATH, '/');
    if (!found.found) {
      throw operationFailed(`Cannot create the plugin: ${program} is not in ${SYSTEM_PATH}`);
    }
    await copyInto(root, found.path, `/bin/${program}`);
    const libraries = await runCommand(['ldd', found.path]);
    for (const [path] of libraries.matchAll(/\/\S+/g)) await copyInto(root, path, path);
  }
}

async function copyInto(root: string, from: string, to: string): Promise<void> {
  const target = join(root, to);
  await mkdir(dirname(target), { recursive: true });
  await copyFile(from, target); // copyFile follows symlinks and keeps the mode.
}
