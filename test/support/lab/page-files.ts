// Checks without a browser that an agent has all files of the dashboard's page.
import type { Lab, LabHost } from './lab.ts';

/** Status and media type of each path of the page. */
export const PAGE_RESPONSES: Readonly<Record<string, string>> = {
  '/': '200 text/html; charset=utf-8',
  '/page.js': '200 text/javascript; charset=utf-8',
  '/map-worker.js': '200 text/javascript; charset=utf-8',
  '/page.css': '200 text/css; charset=utf-8',
  '/icon.svg': '200 image/svg+xml',
};

/** Requests each path of {@link PAGE_RESPONSES} on `host`, from the dashboard at `url`. */
export async function fetchPageFiles(
  lab: Lab,
  host: LabHost,
  url: string,
): Promise<Record<string, string>> {
  const curl = ['curl', '--silent', '--noproxy', '*', '--max-time', '60', '--output', '/dev/null'];
  const responses: Record<string, string> = {};
  for (const path of Object.keys(PAGE_RESPONSES)) {
    const command = [
      ...curl,
      '--write-out',
      '%{http_code} %{content_type}',
      new URL(path, url).href,
    ];
    responses[path] = (await lab.exec(host, command)).stdout;
  }
  return responses;
}
