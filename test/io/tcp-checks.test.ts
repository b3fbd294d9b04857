import { test } from 'tap';
import { canMakeLab, Lab } from '../support/lab/lab.ts';

const MODULE = new URL('../../src/io/tcp-checks.ts', import.meta.url).href;

test('only a kernel that accepts or refuses a connection answers a probe', {
  skip: !canMakeLab() && 'needs root',
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const prober = lab.addHost('prober');
  const target = lab.addHost('target');
  const rules = 'tcp dport 2 drop; tcp dport 3 reject with icmp type host-unreachable';
  const chain = `chain input { type filter hook input priority 0; ${rules}; }`;
  await lab.exec(target, ['nft', `table ip probed { ${chain}; }`]);
  const script = `
    import { createServer } from 'node:net';
    import { probeHost } from '${MODULE}';
    createServer().listen(7946).unref();
    const closed = [1, 2, 3].map((port) => probeHost('${target.address}', port));
    const answers = await Promise.all([probeHost('${prober.address}', 7946), ...closed]);
    process.stdout.write(JSON.stringify(answers), () => process.exit());`;
  const { stdout } = await lab.exec(prober, [
    process.execPath,
    '--input-type=module',
    '-e',
    script,
  ]);
  const [accepted, refused, dropped, unreachable] = JSON.parse(stdout);
  t.same(
    { accepted, refused, dropped, unreachable },
    { accepted: true, refused: true, dropped: false, unreachable: false },
  );
});
