// Runs the commands of docs/guide/kubernetes.md as they stand there, in the documents' folder of
// the .deb. Only the addresses differ, and busybox takes the place of the example's images.
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'tap';
import { BUSYBOX_IMAGE } from '../../support/docker/docker-images.ts';
import { readGuide } from '../../support/guide-steps.ts';
import { followGuide } from '../../support/lab/guide-terminals.ts';
import { ARCHITECTURE, buildPackage, chartRelease, until } from '../chart-release.ts';
import { PRIMARY_CONFIGURATION } from '../kubernetes-cluster.ts';
import { STEP_MS } from '../kubernetes-node.ts';

const chart = chartRelease(['node1', 'node2', 'node3'], { hasImage: false });
const { lab, cluster } = chart;

/** Unpacks a new .deb, and returns the path of its /usr/share/doc/weft. */
function packagedDocuments(): string {
  const folder = join(lab.folder, 'deb');
  execFileSync('dpkg-deb', ['--extract', buildPackage('deb', folder), join(folder, 'root')]);
  return join(folder, 'root/usr/share/doc/weft');
}

test('the guide installs weft, attaches pods, adds managers and removes weft', async (t) => {
  const documents = packagedDocuments();
  const compare = () => execFileSync('diff', ['--recursive', 'deploy', `${documents}/deploy`]);
  t.doesNotThrow(compare, 'the package has all files of deploy, uncompressed');
  await chart.importImage(BUSYBOX_IMAGE, 'nginx:alpine', ['serve']);
  await chart.importImage(BUSYBOX_IMAGE, 'busybox:1.37');
  const profile = `cd ${dirname(chart.weftImage())}`;
  const terminals = [
    chart.terminalOn(cluster.control, `cd ${documents}`),
    ...cluster.nodes.map((node) => ({
      name: node.host.name,
      exec: (command: readonly string[]) => node.exec(command, STEP_MS),
      profile,
    })),
  ];
  const { shell, upTo, repeatUntil } = followGuide(
    t,
    readGuide('kubernetes.md'),
    terminals,
    (step) =>
      step
        .replace(/192\.0\.2\.1(\d)/g, (_, number) => cluster.nodes[number - 1]!.host.address)
        .replace('amd64', ARCHITECTURE),
  );

  await upTo('create secret');
  await repeatUntil(/(?:.* Ready .*\n){3}/);
  t.match(await upTo('curl'), /^web /m, 'the published port leads to the pod');
  await chart.reaches('client', 'web.backend.weft.', 'web');
  await until('the client of the example reaches the service', async () =>
    /^web /m.test(await cluster.kubectl('logs', 'client')),
  );

  await upTo('rollout status');
  await repeatUntil(/(?:.* Ready .*(?:Leader|Reachable).*\n){3}/);
  await upTo('store backup');
  const backup = readFileSync(join(lab.folder, 'weft.backup'), 'utf8');
  t.match(backup, /"lock":"passphrase".*"sha256":/s, 'the backup is locked and complete');

  // `script` is a terminal into which these lines are pasted.
  const lines = `printf '%s\\n' 'weft network ls' 'echo $((6 * 7))' exit`;
  const paste = `${lines} | SHELL=/bin/bash script -qec 'bash --norc' /dev/null`;
  const { stdout } = await shell(`export -f weft; ${paste}`);
  t.match(stdout, /backend.*\b42\r$/ms, 'the function leaves the next pasted line to the shell');

  await upTo();
  t.equal(
    await chart.system('get', 'daemonsets,secrets', '--output=name'),
    '',
    'no object is left',
  );
  for (const node of cluster.nodes) {
    const { name } = node.host;
    const files = readdirSync(node.path(dirname(PRIMARY_CONFIGURATION)));
    t.same(files, ['10-pods.conflist'], `${name} has only its own network configuration`);
    t.notMatch(
      readFileSync(node.path(PRIMARY_CONFIGURATION), 'utf8'),
      'weft',
      'which is unchained',
    );
    t.notOk(existsSync(node.path('/opt/cni/bin/weft-cni')), `${name} has no plugin`);
    t.notMatch((await node.exec(['nft', 'list', 'tables'])).stdout, 'weft', `${name} has no rules`);
  }
});
