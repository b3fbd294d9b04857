// Runs Debian's chromium for tests of the dashboard.
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import axe from 'axe-core';
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core';

/** Chromium without its user interface, which takes half the CPU time. */
const PROGRAM = 'chromium-headless-shell';
/** Timeout of the browser's start, and of each wait for the page. */
const TIMEOUT_MS = 90_000;
/** Rules that make every host name except loopback unknown to the browser. */
const LOOPBACK_ONLY = 'MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE ::1';

/** Open page, with the problems that the browser has reported so far. */
export interface Tab {
  readonly page: Page;
  /** Uncaught errors, violations of the Content Security Policy, and requests to other origins. */
  readonly problems: readonly string[];
}

/** Checks whether chromium is installed. */
export function hasBrowser(): boolean {
  return spawnSync('sh', ['-c', `command -v ${PROGRAM}`]).status === 0;
}

/**
 * Starts a headless browser. The caller closes the browser.
 *
 * @param netns - Network namespace of the browser, such as a lab host with an agent on loopback.
 * @param hosts - Addresses by host name, which the browser knows besides loopback.
 */
export async function launchBrowser(
  netns?: string,
  hosts: Readonly<Record<string, string>> = {},
): Promise<Browser> {
  const folder = mkdtempSync(join(tmpdir(), 'weft-browser-'));
  const executablePath = join(folder, 'chromium');
  const enter = netns === undefined ? '' : `nsenter --net=/run/netns/${netns}`;
  writeFileSync(executablePath, `#!/bin/sh\nexec ${enter} ${PROGRAM} "$@"\n`, { mode: 0o755 });
  try {
    // Playwright adds --no-sandbox, which root needs, and talks to the browser through a pipe.
    const rules = Object.entries(hosts).map(([name, address]) => `MAP ${name} ${address}`);
    const args = [`--host-resolver-rules=${[...rules, LOOPBACK_ONLY].join(', ')}`, '--disable-gpu'];
    return await chromium.launch({ executablePath, args, timeout: TIMEOUT_MS });
  } finally {
    rmSync(folder, { recursive: true });
  }
}

/** Opens `url` in a window of 1440 × 900 pixels that shares no storage with other windows. */
export async function openTab(
  browser: Browser,
  url: string,
  options: BrowserContextOptions = {},
): Promise<Tab> {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 }, ...options });
  page.setDefaultTimeout(TIMEOUT_MS);
  const problems: string[] = [];
  page.on('pageerror', (error) => problems.push(error.stack ?? error.message));
  page.on('console', (message) => {
    if (message.text().includes('Content Security Policy')) problems.push(message.text());
  });
  page.on('request', (request) => {
    if (new URL(request.url()).origin !== new URL(url).origin) problems.push(request.url());
  });
  await page.goto(url);
  return { page, problems };
}

/**
 * Runs axe-core on the page, and lists each violated rule with the elements that violate it.
 *
 * @param only - Names of the rules to run. All rules by default.
 */
export async function findAccessibilityProblems(page: Page, only?: string[]): Promise<string[]> {
  const options = { resultTypes: ['violations'], preload: false, runOnly: only };
  if (!(await page.evaluate('"axe" in window'))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate<axe.AxeResults>(`axe.run(${JSON.stringify(options)})`);
  return violations.map(({ impact, id, nodes }) => {
    const examples = nodes.slice(0, 3).map((node) => `${node.html} ${node.failureSummary}`);
    return `${impact}: ${id}: ${examples.join('; ')}`;
  });
}
