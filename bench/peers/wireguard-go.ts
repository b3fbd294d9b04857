import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import type { Path, Side } from '../ground.ts';
import { currentVpn } from './current-vpn.ts';
import { startDaemon } from './daemon.ts';

const PORT = 51820;

/** User-space WireGuard: one tunnel with default settings. */
export const wireguardGo: Side = {
  name: 'wireguard-go',
  programs: { wg: 'wireguard-tools' },
  build: ({ lab, hosts }) => startTunnel(lab, hosts),
};

/** Connects two hosts, which must have no other tunnel of wireguard-go. */
export async function startTunnel(lab: Lab, hosts: readonly [LabHost, LabHost]): Promise<Path> {
  const program = `${currentVpn('wireguard-go')}/wireguard`;
  const end = (index: 0 | 1) => {
    const privateKey = wg(['genkey']);
    const publicKey = wg(['pubkey'], privateKey);
    return { host: hosts[index], privateKey, publicKey, address: `10.71.0.${index + 1}` };
  };
  const [from, to] = [end(0), end(1)];
  for (const [near, far] of [
    [from, to],
    [to, from],
  ] as const) {
    const file = `${lab.folder}/wg-${near.host.name}.conf`;
    const lines = [
      ...['[Interface]', `PrivateKey = ${near.privateKey}`, `ListenPort = ${PORT}`],
      ...['[Peer]', `PublicKey = ${far.publicKey}`, `AllowedIPs = ${far.address}/32`],
      `Endpoint = ${far.host.address}:${PORT}`,
    ];
    writeFileSync(file, `${lines.join('\n')}\n`, { mode: 0o600 });
    const pid = await start(lab, near.host, program);
    execFileSync('nsenter', [`--target=${pid}`, '--mount', '--net', 'wg', 'setconf', 'wg0', file]);
    lab.ip([`addr add ${near.address}/24 dev wg0`, 'link set wg0 up'], near.host);
  }
  return { from: from.host, to: to.host, address: to.address };
}

/**
 * Starts wireguard-go with a private /run, and returns its process ID.
 *
 * wireguard-go creates a socket in /run that is named after the interface, and both hosts use the
 * same interface name. A killed process also leaves that socket behind.
 */
async function start(lab: Lab, host: LabHost, program: string): Promise<number> {
  const script = 'mount -t tmpfs tmpfs /run && LOG_LEVEL=verbose exec "$0" --foreground wg0';
  const command = ['unshare', '--mount', '--propagation', 'private', 'sh', '-c', script, program];
  const { pid } = await startDaemon(lab, host, command, /UAPI listener started/);
  return pid ?? 0;
}

function wg(args: readonly string[], input = ''): string {
  return execFileSync('wg', args, { input, encoding: 'utf8' }).trim();
}
