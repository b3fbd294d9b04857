// Debian's Knot as the DNS of a lab, with a zone that takes signed updates.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { eventually } from '../lab/cluster.ts';
import type { Lab, LabHost } from '../lab/lab.ts';

/** Sends pebble's queries to Knot instead of pebble-challtestsrv. */
const REDIRECT = `add table ip zone
  add chain ip zone output { type nat hook output priority -100; }
  add rule ip zone output meta l4proto { tcp, udp } th dport 8053 redirect to :53`;

/**
 * Serves `example.com` on the host of a pebble, with the TSIG key `weft`. The zone's name server has
 * no address yet, so lego waits after it has written its record.
 *
 * @returns a function that gives the name server its address
 */
export async function serveZone(
  lab: Lab,
  host: LabHost,
  secret: string,
): Promise<() => Promise<void>> {
  const file = (name: string, text: string): string => {
    const path = join(lab.folder, `knot-${name}`);
    writeFileSync(path, `${text}\n`);
    return path;
  };
  const zone = file('zone', '@ 1 SOA ns ops 1 60 60 60 1\n@ 1 NS ns');
  const config = `server:
  listen: [127.0.0.1, ${host.address}]
  rundir: ${lab.folder}
database:
  storage: ${lab.folder}
key:
  - id: weft
    algorithm: hmac-sha256
    secret: ${secret}
acl:
  - id: updates
    key: weft
    action: update
zone:
  - domain: example.com
    file: ${zone}
    acl: updates`;
  lab.spawn(host, ['knotd', '--config', file('config', config)], { stdio: 'ignore' });
  await lab.exec(host, ['nft', REDIRECT]);
  await eventually('Knot has the zone', async () => (await lookUp(lab, host, 'NS')) || undefined);
  const update = `server 127.0.0.1\nupdate add ns.example.com 1 A ${host.address}\nsend`;
  const command = ['nsupdate', '-y', `hmac-sha256:weft:${secret}`, file('update', update)];
  return async () => void (await lab.exec(host, command));
}

/** Returns the zone's records of a type, or an empty text. */
export async function lookUp(lab: Lab, host: LabHost, type: string, name = 'example.com') {
  const asked = lab.exec(host, ['dig', '+short', '+tries=1', '@127.0.0.1', name, type]);
  return (await asked.catch(() => undefined))?.stdout.trim() ?? '';
}
