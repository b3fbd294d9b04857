// Runs the files and commands of docs/guide/pods-and-hosts.md as they stand there. Only the host's
// address and the paths differ.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import tap, { test } from 'tap';
import { STORES_IMAGE } from '../../support/docker/docker-images.ts';
import { readGuide } from '../../support/guide-steps.ts';
import { LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { followGuide } from '../../support/lab/guide-terminals.ts';
import { WireCapture } from '../../support/lab/wire-capture.ts';
import { chartRelease, until } from '../chart-release.ts';

/** Directory of Redis. Its user cannot enter the lab's folder. */
const data = mkdtempSync(join(tmpdir(), 'weft-redis-'));
tap.teardown(() => rmSync(data, { recursive: true }));
const { lab, cluster, importImage, terminalOn } = chartRelease(['node1', 'node2']);

test('the guide gives pods an encrypted, named and guarded way to a plain host', async (t) => {
  await importImage(STORES_IMAGE, 'redis:7');
  const db = new LabAgent(lab, lab.addHost('db1'));
  await db.start({ 'advertise-addr': db.host.address });
  const profile = `weft() { '${process.execPath}' '${WEFT}' -H unix://${db.socket} "$@"; }; cd`;
  const { steps, shell, upTo, repeatUntil } = followGuide(
    t,
    readGuide('pods-and-hosts.md'),
    [terminalOn(db.host, profile)],
    (step) =>
      step
        .replace('192.0.2.20', db.host.address)
        .replace('/srv/shop', data)
        .replace('/usr/share/doc/weft', resolve('.')),
  );

  await upTo('rollout status daemonset');
  await repeatUntil(/(?:.* Ready .*\n){3}/);
  await upTo('kubectl wait');
  const capture = await WireCapture.start(lab);
  t.equal(await upTo('exec deployment/web'), '1\n');
  // The ping shows that the capture finds plaintext, and has got past the database's packets.
  const [node] = cluster.nodes;
  await shell(`ping -c 1 -p ${Buffer.from('plaintext').toString('hex')} ${node?.host.address}`);
  const hasSeen = (text: string) => capture.packets().some(({ content }) => content.includes(text));
  await until('the capture has the ping', async () => hasSeen('plaintext'));
  await capture.stop();
  t.notOk(hasSeen('visits'), 'the request was encrypted');

  t.match(await upTo('exec guest'), /Connection refused/);
  t.match(await upTo('flows'), /guest.*db\/not-in-allow-from/);
  t.match(await upTo('weft status'), /Encrypts: +all.*Encrypted channels.*established/s);
  t.same(steps, [], 'all commands have run');
  const again = await shell('kubectl exec deployment/web -- redis-cli -h db incr visits');
  t.equal(again.stdout, '2\n', 'the short name works, and the guest has changed nothing');
});
