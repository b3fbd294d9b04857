import { execFileSync } from 'node:child_process';

const SCRIPT = new URL('../../scripts/current-vpns.mjs', import.meta.url).pathname;

/**
 * Returns the folder with the programs of a recent VPN, and prints the version on standard error.
 * The first call on a machine builds the programs.
 *
 * @throws {Error} if the build fails
 */
export function currentVpn(name: 'wireguard-go' | 'nebula'): string {
  const output = execFileSync(process.execPath, [SCRIPT, name], {
    stdio: ['ignore', 'pipe', 'inherit'],
    encoding: 'utf8',
  });
  const { folder, version } = JSON.parse(output) as { folder: string; version: string };
  console.error(`bench: ${name} ${version}`);
  return folder;
}
