import { spawnSync } from 'node:child_process';
import { test } from 'tap';

test('log lines escape control characters and still parse to the same JSON values', (t) => {
  const text = '\x1b[2J\x9b2J\x7f\u202e\n';
  const module = new URL('../../src/io/system.ts', import.meta.url).href;
  const script = `import { systemLog } from '${module}';
    systemLog('info').info({ text: ${JSON.stringify(text)} }, 'said');`;
  const { stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', script], {
    encoding: 'utf8',
  });
  t.notMatch(stderr.trimEnd(), /[\p{Cc}\u202e]/u);
  t.match(JSON.parse(stderr), { level: 'info', text, msg: 'said' });
  t.end();
});

test('log lines have numeric levels on request', (t) => {
  const module = new URL('../../src/io/system.ts', import.meta.url).href;
  const script = `import { systemLog } from '${module}'; systemLog('info', true).warn({}, 'said');`;
  const { stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', script]);
  t.equal(JSON.parse(String(stderr)).level, 40);
  t.end();
});
