import { readFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { operationFailed } from '../../../core/coded-error.ts';
import { heldFile } from '../../../io/program-files.ts';

const MEDIA_TYPES = {
  'index.html': 'text/html; charset=utf-8',
  'page.js': 'text/javascript; charset=utf-8',
  'map-worker.js': 'text/javascript; charset=utf-8',
  'page.css': 'text/css; charset=utf-8',
  'icon.svg': 'image/svg+xml',
};

export interface PageFile {
  readonly type: string;
  readonly body: Uint8Array<ArrayBuffer>;
}

/** Reads the page's files by name, such as `index.html`. A checkout bundles them first. */
export async function loadDashboardPage(): Promise<ReadonlyMap<string, PageFile>> {
  const built = import.meta.url.endsWith('.ts') ? await bundleFromSources() : undefined;
  const files = new Map<string, PageFile>();
  for (const [name, type] of Object.entries(MEDIA_TYPES)) {
    files.set(name, { type, body: built?.get(name) ?? (await readInstalled(name)) });
  }
  return files;
}

async function readInstalled(name: string): Promise<PageFile['body']> {
  const url = new URL(`../dashboard/${name}`, import.meta.url);
  try {
    return await readFile(heldFile(url) ?? url);
  } catch (cause) {
    throw operationFailed(`Cannot read ${name} of the dashboard: install weft again`, { cause });
  }
}

async function bundleFromSources(): Promise<ReadonlyMap<string, PageFile['body']>> {
  const root = new URL('../../../../', import.meta.url);
  // The computed URL keeps the bundler out of the installed program.
  const { bundlePage } = await import(new URL('scripts/bundle-page.mjs', root).href);
  return (await bundlePage(fileURLToPath(root))).files;
}
