import { writeFileSync } from 'node:fs';
import { test } from 'tap';
import { parseMounts } from '../../../src/io/linux/control-groups.ts';
import { readGroupUsage } from '../../../src/io/linux/resource-usage.ts';

const ID = 'c0ffee';
const mount = (path: string, type: string, options = ''): string =>
  `37 36 0:33 / ${path} rw,relatime - ${type} ${type} rw,${options}\n`;

/** Reads the cgroups of a process whose procfs directory is `root`. */
function usageOf(root: string, mountinfo: string, memberships: string) {
  writeFileSync(`${root}/cgroup`, memberships);
  return readGroupUsage(parseMounts(mountinfo), root, ID);
}

test('reads a container under cgroup v2, also if its init has entered a child', async (t) => {
  const scope = `docker-${ID}.scope`;
  const root = t.testdir({
    'system.slice': {
      [scope]: {
        'cpu.stat': 'usage_usec 2500000\nuser_usec 2000000\nsystem_usec 500000\n',
        'memory.current': '9000\n',
        'memory.stat': 'anon 5000\ninactive_anon 7\nactive_file 1000\ninactive_file 3000\n',
      },
    },
  });
  for (const child of ['', '/init.scope']) {
    const usage = usageOf(root, mount(root, 'cgroup2'), `0::/system.slice/${scope}${child}\n`);
    t.same(await usage, { cpuMs: 2_500, memoryBytes: 6_000 });
  }
});

test('reads a container under cgroup v1, and not its empty unified cgroup', async (t) => {
  const memory = {
    'memory.usage_in_bytes': '9000\n',
    'memory.stat': 'inactive_file 1\ntotal_inactive_file 3000\n',
  };
  const root = t.testdir({
    cpu: { docker: { [ID]: { 'cpuacct.usage': '2500000000\n' } } },
    memory: { docker: { [ID]: memory } },
  });
  const mountinfo =
    mount(`${root}/unified`, 'cgroup2') +
    mount(`${root}/cpu`, 'cgroup', 'cpu,cpuacct') +
    mount(`${root}/memory`, 'cgroup', 'memory');
  const memberships = `4:memory:/docker/${ID}\n2:cpu,cpuacct:/docker/${ID}\n0::/docker/${ID}\n`;
  t.same(await usageOf(root, mountinfo, memberships), {
    cpuMs: 2_500,
    memoryBytes: 6_000,
  });
});

test('a shared cgroup and a missing controller give no figure', async (t) => {
  const root = t.testdir({
    'weft.service': { 'cpu.stat': 'usage_usec 1000\n', 'memory.current': '9000\n' },
    [`weft-${ID}`]: { 'cpu.stat': 'usage_usec 1000\n' },
  });
  const read = (path: string) => usageOf(root, mount(root, 'cgroup2'), `0::${path}\n`);
  t.strictSame(await read('/weft.service'), { cpuMs: undefined, memoryBytes: undefined });
  t.strictSame(await read(`/weft-${ID}`), { cpuMs: 1, memoryBytes: undefined });
});
