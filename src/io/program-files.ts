// Makes a running agent independent of its installation. dpkg, rpm and npm replace the files long
// before the agent restarts, but the agent loads modules, threads, `api/` and the dashboard on
// demand. The agent therefore holds all these files open, and reads them through /proc/self/fd.
import { existsSync, openSync, readdirSync } from 'node:fs';
import nodeModule from 'node:module';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';

/** Key of {@link HeldProgram} in the environment data, which every new thread inherits. */
const KEY = 'weft.program';
const PROGRAM_FILE = /\.(js|node|json|proto|html|css|svg)$/;
/** Package with koffi's native module. */
const NATIVE_PACKAGE = `@koromix/koffi-linux-${process.arch}`;

interface HeldProgram {
  /** Open files by their original URL. The map is BOUNDED by the files of the installation. */
  readonly files: ReadonlyMap<string, { readonly fd: number; readonly format: string }>;
  /** URL of the entry point of each package outside the bundle. */
  readonly packages: ReadonlyMap<string, string | undefined>;
}

/**
 * Opens the files of the bundle for the lifetime of this process, and loads all further modules
 * from them. Does nothing in a checkout.
 */
export function holdProgramFiles(): void {
  if (import.meta.url.endsWith('.ts')) return;
  const koffi = import.meta.resolve('koffi');
  const native = findNativePackage(koffi);
  const program: HeldProgram = {
    files: new Map([
      ...openFolder(new URL('.', import.meta.url), 'module'),
      ...openFolder(new URL('../dashboard/', import.meta.url), 'module'),
      ...openFolder(new URL('../../../api/', import.meta.url), 'json'),
      ...openFolder(new URL('.', koffi), 'module'),
      ...(native === undefined ? [] : openFolder(new URL('.', native), 'commonjs')),
    ]),
    packages: new Map([
      ['koffi', koffi],
      [NATIVE_PACKAGE, native],
    ]),
  };
  setEnvironmentData(KEY, program);
  loadModulesFrom(KEY);
}

/** Returns the URL under which a held file stays readable, or undefined for any other file. */
export function heldFile(url: URL): URL | undefined {
  const held = (getEnvironmentData(KEY) as HeldProgram | undefined)?.files.get(url.href);
  return held && pathToFileURL(`/proc/self/fd/${held.fd}`);
}

/**
 * Returns the entry point for a thread that runs `module`. Threads inherit no module hooks. Call it
 * when the thread starts: before {@link holdProgramFiles}, it returns `module`.
 */
export function threadEntry(module: URL): URL {
  if (heldFile(module) === undefined) return module;
  const code = `(${loadModulesFrom})('${KEY}'); await import(${JSON.stringify(module.href)});`;
  return new URL(`data:text/javascript,${encodeURIComponent(code)}`);
}

function findNativePackage(koffi: string): string | undefined {
  try {
    return pathToFileURL(nodeModule.createRequire(koffi).resolve(NATIVE_PACKAGE)).href;
  } catch {
    return undefined; // npm has compiled koffi instead of installing the optional package.
  }
}

function openFolder(folder: URL, format: string): [string, { fd: number; format: string }][] {
  const directory = fileURLToPath(folder);
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .filter((name) => PROGRAM_FILE.test(name))
    .map((name) => join(directory, name))
    .map((path) => [pathToFileURL(path).href, { fd: openSync(path, 'r'), format }]);
}

/**
 * Makes this thread resolve and read modules from the held files. The native module is not read
 * again, because dlopen(3) recognizes the path of a loaded library.
 *
 * {@link threadEntry} copies this function's text, so the function may use only global names.
 */
function loadModulesFrom(key: string): void {
  const { readFileSync: read } = process.getBuiltinModule('node:fs');
  const threads = process.getBuiltinModule('node:worker_threads');
  const { files, packages } = threads.getEnvironmentData(key) as HeldProgram;
  process.getBuiltinModule('node:module').registerHooks({
    resolve(specifier, context, next) {
      const url = packages.get(specifier) ?? URL.parse(specifier, context.parentURL)?.href ?? '';
      return files.has(url) ? { url, shortCircuit: true } : next(specifier, context);
    },
    load(url, context, next) {
      const file = files.get(url);
      if (file === undefined || !url.endsWith('.js')) return next(url, context);
      return { format: file.format, source: read(`/proc/self/fd/${file.fd}`), shortCircuit: true };
    },
  });
}
