// Starts OpenSSH's server on a lab host, with its own keys, users and /run.
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { type LabAgent, WEFT } from '../../support/lab/cluster.ts';
import type { Lab } from '../../support/lab/lab.ts';
import { AS_NOBODY } from '../../support/lab/nobody.ts';

const PORT = 2222;

export interface SshServer {
  /** Folder with an `ssh` whose configuration calls the server `prod`, and has the user `admin`. */
  readonly clientFolder: string;
  /** File to which that `ssh` appends a line at each start. */
  readonly loginsFile: string;
}

/**
 * Starts a server with four users: `admin` is root, `guest` is not, `bare` has no weft, and the
 * shell of `chatty` prints a greeting. `weft` finds the socket of `agent` by default.
 */
export async function startSshServer(lab: Lab, agent: LabAgent): Promise<SshServer> {
  const folder = `${lab.folder}/ssh`;
  const program = (user: string, name: string, script: string): void => {
    mkdirSync(`${folder}/${user}`, { recursive: true });
    writeFileSync(`${folder}/${user}/${name}`, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  };
  const weft = `${process.execPath} ${WEFT} "$@"`;
  program('admin', 'weft', `exec ${weft}`);
  program('guest', 'weft', `exec ${AS_NOBODY.join(' ')} ${weft}`);
  program('chatty', 'weft', `echo Welcome; exec ${weft}`);
  program('client', 'ssh', `echo >>${folder}/logins; exec /usr/bin/ssh -F ${folder}/config "$@"`);
  for (const key of ['host-key', 'key']) {
    execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', `${folder}/${key}`]);
  }
  const users = ['admin', 'guest', 'bare', 'chatty'];
  const files = {
    passwd: [...users.map((user) => `${user}:*:0:0::${folder}:/bin/sh`), 'sshd:*:65534:65534::/:/'],
    config: [
      ...['BatchMode yes', 'StrictHostKeyChecking accept-new', 'LogLevel ERROR'],
      ...[`UserKnownHostsFile ${folder}/known`, `IdentityFile ${folder}/key`, 'IdentityAgent none'],
      ...['Host prod', `HostName ${agent.host.address}`, `Port ${PORT}`, 'User admin'],
    ],
    sshd_config: [
      ...[`Port ${PORT}`, `HostKey ${folder}/host-key`, 'PidFile none', 'StrictModes no'],
      ...[`AuthorizedKeysFile ${folder}/key.pub`, 'AuthenticationMethods publickey'],
      ...users.flatMap((user) => [
        `Match User ${user}`,
        `SetEnv PATH=${folder}/${user}:/usr/bin WEFT_HOST=unix://${agent.socket}`,
      ]),
    ],
  };
  for (const [name, lines] of Object.entries(files)) {
    writeFileSync(`${folder}/${name}`, `${lines.join('\n')}\n`);
  }
  const script = `mount -t tmpfs -o mode=755 none /run && mkdir /run/sshd &&
    mount --bind ${folder}/passwd /etc/passwd && exec /usr/sbin/sshd -D -e -f ${folder}/sshd_config 2>&1`;
  const { stdout } = lab.spawn(agent.host, ['unshare', '--mount', 'sh', '-c', script]);
  await new Promise<void>((resolve, reject) => {
    const log: string[] = [];
    if (stdout === null) throw new Error('sshd has no output');
    createInterface(stdout)
      .on('line', (line) => (line.startsWith('Server listening') ? resolve() : log.push(line)))
      .on('close', () => reject(new Error(`sshd has ended: ${log.join('\n')}`)));
  });
  return { clientFolder: `${folder}/client`, loginsFile: `${folder}/logins` };
}
