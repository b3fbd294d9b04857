import { existsSync, globSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';

const SCRIPT = new URL('../../scripts/without-services.mjs', import.meta.url).href;
const { withoutServices } = (await import(SCRIPT)) as {
  withoutServices(install: () => void, root: string): void;
};
const SYSTEM = 'etc/systemd/system';
const POLICY = 'usr/sbin/policy-rc.d';

function link(root: string, path: string, target: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  symlinkSync(target, join(root, path));
}

function linksOf(root: string): string[] {
  return globSync('etc/**', { cwd: root, withFileTypes: true })
    .filter((entry) => entry.isSymbolicLink())
    .map((entry) => join(entry.parentPath, entry.name).slice(root.length + 1))
    .sort();
}

t.test('disables the services, sockets, timers and aliases of an installation', async (t) => {
  const root = t.testdir({ usr: { sbin: {} } });
  link(root, `${SYSTEM}/multi-user.target.wants/ssh.service`, '/lib/systemd/system/ssh.service');
  link(root, 'etc/rc2.d/S01ssh', '../init.d/ssh');
  withoutServices(() => {
    t.match(readFileSync(join(root, POLICY), 'utf8'), /exit 101/, 'no service may start');
    for (const [path, unit] of [
      [`${SYSTEM}/multi-user.target.wants/firewalld.service`, 'firewalld.service'],
      [`${SYSTEM}/dbus-org.fedoraproject.FirewallD1.service`, 'firewalld.service'],
      [`${SYSTEM}/sockets.target.wants/docker.socket`, 'docker.socket'],
      [`${SYSTEM}/timers.target.wants/podman-auto-update.timer`, 'podman-auto-update.timer'],
      ['etc/systemd/user/sockets.target.wants/podman.socket', 'podman.socket'],
      [`${SYSTEM}/sshd.service`, 'ssh.service'],
    ] as const) {
      link(root, path, `/usr/lib/systemd/system/${unit}`);
    }
    link(root, `${SYSTEM}/masked.service`, '/dev/null');
    link(root, 'etc/rcS.d/S01ufw', '../init.d/ufw');
    rmSync(join(root, 'etc/rc2.d/S01ssh'));
    link(root, 'etc/rc2.d/S02ssh', '../init.d/ssh');
  }, root);
  t.strictSame(linksOf(root), [
    'etc/rc2.d/S02ssh',
    'etc/rcS.d/K01ufw',
    `${SYSTEM}/masked.service`,
    `${SYSTEM}/multi-user.target.wants/ssh.service`,
    `${SYSTEM}/sshd.service`,
  ]);
  t.notOk(existsSync(join(root, POLICY)));
});

t.test("disables the services of a failed installation, and keeps the host's policy", async (t) => {
  const root = t.testdir({ usr: { sbin: { 'policy-rc.d': 'own' } } });
  const install = () => {
    link(
      root,
      `${SYSTEM}/multi-user.target.wants/etcd.service`,
      '/lib/systemd/system/etcd.service',
    );
    throw new Error('apt-get failed');
  };
  t.throws(() => withoutServices(install, root), /apt-get failed/);
  t.strictSame(linksOf(root), []);
  t.equal(readFileSync(join(root, POLICY), 'utf8'), 'own');
});
