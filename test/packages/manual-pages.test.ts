import { spawnSync } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import { test } from 'tap';
import { writeManualPages } from '../../scripts/package/manual-pages.ts';
import { items, page, section } from '../../scripts/package/roff.ts';
import { weft } from '../cli/fake-agent.ts';

const NEEDS_MANDOC = {
  skip:
    process.getuid?.() !== 0 &&
    spawnSync('mandoc', { input: '' }).error !== undefined &&
    'needs mandoc',
};

/** Renders a page with mandoc, as plain text on one line. */
function render(input: string): string {
  const { stdout } = spawnSync('mandoc', ['-Tutf8', '-Owidth=1000'], { input, encoding: 'utf8' });
  return stdout.replace(/.[\b]/g, '').replace(/\s+/g, ' ');
}

test('the pages pass the lint of mandoc and repeat the help', NEEDS_MANDOC, async (t) => {
  const folder = t.testdir();
  process.env.SOURCE_DATE_EPOCH = '86400';
  await writeManualPages(folder);
  const lint = spawnSync('mandoc', ['-Tlint', '-Wwarning', ...globSync(`${folder}/*/*`)]);
  t.same([lint.status, `${lint.stdout}${lint.stderr}`], [0, '']);
  const rendered = (path: string): string => render(readFileSync(`${folder}/${path}`, 'utf8'));
  for (const words of [[], ['agent'], ['service', 'create'], ['gossip', 'key', 'list']]) {
    const { stdout } = await weft(undefined, [...words, '--help']);
    const [, options = 'no options'] = /\nOptions:(.*?)(\n\n|$)/s.exec(stdout) ?? [];
    const shown = rendered(`man1/${['weft', ...words].join('-')}.1`);
    t.match(shown, `OPTIONS${options.replace(/\s+/g, ' ')}`, `weft ${words.join(' ')}`);
    for (const [, heading = '', flags = ''] of stdout.matchAll(
      /^(?!Options:)(.+):(\n {2}-.*(?:\n .+)*)/gm,
    )) {
      t.match(shown, `${heading}${flags.replace(/\s+/g, ' ')}`, heading);
    }
  }
  t.match(
    readFileSync(`${folder}/man1/weft-capture.1`, 'utf8'),
    /^\.nf\nweft capture .* {3}whole/m,
  );
  t.match(
    rendered('man1/weft-service-run.1'),
    /Examples: .* OPTIONS .* EXIT CODES .* 130 You press/,
  );
  t.match(rendered('man5/weft-agent.yaml.5'), /gossip-port: <port> .*"7946".* 1970-01-02 /);
});

test('text that resembles roff stays text', NEEDS_MANDOC, async (t) => {
  const plain = `.SH 'a' "b" \\fB \\t -c ~^\` é`;
  const head = { name: 'a', number: 1, date: '1970-01-01', source: 'weft' };
  t.match(render(page(head, [section('NAME', items([[plain, plain]]))])), `${plain} ${plain}`);
});
