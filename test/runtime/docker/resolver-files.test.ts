import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { test } from 'tap';
import { resolverDefaults } from '../../../src/io/docker/resolver-defaults.ts';
import { ResolverFiles, resolvConfText } from '../../../src/runtime/docker/resolver-files.ts';
import { dockerTask } from './docker-fixtures.ts';

const HOST = 'nameserver 192.0.2.53\nsearch corp.example\noptions edns0\noptions rotate\n';

test("a task's resolv.conf has the search list and options that the engine would give it", (t) => {
  const text = (argv: string[], files: Record<string, string>, own = {}) =>
    resolvConfText(
      '10.0.1.1',
      { nameservers: [], search: [], options: [], ...own },
      resolverDefaults(
        ['dockerd', ...argv],
        (path) => ({ '/etc/resolv.conf': HOST, ...files })[path],
      ),
    ).replace('nameserver 10.0.1.1\n', '');
  const config = '{"dns-search": ["a.example"], "dns-opts": ["ndots:2"]}';
  const configured = 'search a.example\noptions ndots:2\n';
  t.equal(text([], {}), 'search corp.example\noptions edns0 rotate ndots:0\n');
  t.equal(text([], { '/etc/docker/daemon.json': config }), configured);
  t.equal(text(['--config-file', '/d.json'], { '/d.json': config }), configured);
  t.equal(text(['--dns-search=a.example', '--dns-opt', 'ndots:2'], {}), configured);
  t.equal(text([], {}, { search: ['.'], options: ['use-vc'] }), 'options use-vc ndots:0\n');
  t.end();
});

test('a file lasts until its task is removed', {
  skip: process.getuid?.() !== 0 && 'needs root',
}, async (t) => {
  const dataDirectory = `${t.testdir()}/1000.2000`;
  const files = new ResolverFiles({
    enginePid: () => process.pid,
    engineInfo: async () => ({ dataDirectory, remapsUsers: true }),
  });
  const [first] = await files.write({ ...dockerTask(), id: 'one' }, '10.0.1.1');
  t.match(first, { target: '/etc/resolv.conf', isWritable: true });
  t.match(readFileSync(first?.source ?? '', 'utf8'), /^nameserver 10\.0\.1\.1\n/);
  t.has(statSync(first?.source ?? ''), { uid: 1000, gid: 2000, mode: 0o100644 });
  t.match(await files.write({ ...dockerTask({ readOnly: true }), id: 'two' }, '10.0.1.1'), [
    { isWritable: false },
  ]);
  const mounts = [
    { Type: 'bind', Source: '/srv/resolv.conf', Target: '/etc//resolv.conf' },
  ] as const;
  t.same(await files.write(dockerTask({ mounts }), '10.0.1.1'), [], "the service's own file wins");
  t.same(await files.write(dockerTask(), undefined), [], 'without a server, the engine writes it');
  await files.sweep((taskId) => taskId === 'two');
  t.same(readdirSync(`${dataDirectory}/weft-resolvers`), ['two']);
  await files.sweep(() => false);
  t.notOk(existsSync(`${dataDirectory}/weft-resolvers`));
});
