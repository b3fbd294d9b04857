import { test } from 'tap';
import { SocketMounts } from '../../../src/runtime/docker/socket-mounts.ts';

const mounts = new SocketMounts('/run/weft', ['/srv/engine.sock', '/run/weft/weft.sock']);

test('each spelling of a Docker socket is replaced, unless a label keeps it', async (t) => {
  const usual = ['/var/run/docker.sock', '/run/docker.sock', '//var/run/./docker.sock/'];
  for (const source of [...usual, '/srv/engine.sock', '/var/run/weft/weft.sock']) {
    t.ok(mounts.replaces(source, { 'weft.socket': 'weft' }), source);
    t.notOk(mounts.replaces(source, { 'weft.socket': 'engine' }), source);
  }
  for (const source of ['', '/', '/run', '/var/run', 'docker.sock', '/run/user/1/docker.sock']) {
    t.notOk(mounts.replaces(source, {}), source);
  }
});

test('the tool socket never takes the path of another socket', async (t) => {
  t.equal(mounts.path, '/run/weft/docker.sock');
  t.equal(new SocketMounts('/var/run', []).path, '/var/run/weft-docker.sock');
  t.equal(new SocketMounts('/srv', ['/srv/docker.sock']).path, '/srv/weft-docker.sock');
});

test('only the mount of a deleted socket is stale', async (t) => {
  const line = (root: string) => `90 80 0:25 ${root} /run/docker.sock ro - tmpfs tmpfs rw\n`;
  t.ok(mounts.isStale(line('/') + line('/weft/docker.sock//deleted')));
  t.ok(mounts.isStale(line('/weft/weft.sock//deleted')));
  t.notOk(mounts.isStale(line('/weft/docker.sock') + line('/weft/task-files/a/0//deleted')));
});
