// Checks the files in deploy/monitoring with promtool. test/e2e/diagnostics/monitoring.test.ts uses
// real metrics.
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { MONITORING, shippedRules } from '../support/lab/prometheus.ts';

const alerts = shippedRules().filter(({ alert }) => alert !== undefined);

for (const command of [
  'check config prometheus.yml',
  'check rules --lint-fatal alerts.yml',
  'test rules alerts.test.yml alerts-by-day.test.yml',
]) {
  test(`promtool ${command} succeeds`, { timeout: 120_000 }, async (t) => {
    const options = { cwd: MONITORING, encoding: 'utf8' } as const;
    const { status, stdout, stderr } = spawnSync('promtool', command.split(' '), options);
    t.equal(status, 0, 'exit status', { output: `${stdout}${stderr}` });
  });
}

test('every alert has a summary, a description, a runbook, a test and a row in the manual', async (t) => {
  const tests = readFileSync(`${MONITORING}alerts.test.yml`, 'utf8');
  const manual = readFileSync(new URL('../../docs/reference/alerts.md', import.meta.url), 'utf8');
  for (const { alert, annotations = {} } of alerts) {
    t.same(
      Object.keys(annotations),
      ['summary', 'description', 'runbook'],
      `${alert} has annotations`,
    );
    t.match(tests, `alertname="${alert}"`, `${alert} fires in a test`);
  }
  t.same(
    Array.from(
      manual.matchAll(/^\| `(Weft\w+)` \| (\w+) \| [A-Z][^|{]+ \| \d+m \| [A-Z][^|{]+ \|$/gm),
      ([, name, severity]) => [name, severity],
    ),
    alerts.map(({ alert, labels }) => [alert, labels?.severity]),
    'the manual lists the same alerts and severities, each with a condition, a time and a remedy',
  );
});
