import { test } from 'tap';
import { lines, startFakeAgent, weft } from '../../../cli/fake-agent.ts';

const FINDING = {
  severity: 'fault',
  code: 'agent-stopped',
  nodes: ['host3'],
  text: 'On host3, no agent runs.',
  command: 'systemctl start weft',
  runOn: ['host3'],
};
const REPORT = {
  findings: [FINDING],
  hosts: ['host1', 'host2'],
  missing: [{ name: 'host3', reason: 'connection refused' }],
  paths: { tested: 4, total: 6, ports: ['7946/tcp'] },
};

test('`doctor` prints each finding with its command, and names the missing nodes', async (t) => {
  const agent = await startFakeAgent(t, { 'GET /weft/doctor': REPORT });
  t.has(await weft(agent, ['doctor']), {
    code: 2,
    stderr: '',
    stdout: lines(
      'FAULT: On host3, no agent runs.',
      '  Run on host3:',
      '    systemctl start weft',
      '',
      'Examined 2 hosts: firewalls, addresses, kernel, disks, certificates, versions.',
      'Tested 4 of 6 paths between nodes: 7946/tcp, packet sizes, loss, clocks.',
      'Could not examine host3: connection refused.',
      'Found 1 fault and 0 warnings.',
    ),
  });
});

test('`doctor --format json` prints the report, and warnings have their own exit code', async (t) => {
  const report = { ...REPORT, findings: [{ ...FINDING, severity: 'warning' }] };
  const agent = await startFakeAgent(t, { 'GET /weft/doctor': report });
  const { code, stdout } = await weft(agent, [
    'doctor',
    '--format',
    'json',
    '--node',
    'a',
    '--all-pairs',
  ]);
  t.same([code, JSON.parse(stdout)], [3, report]);
  t.same(agent.requests[0]?.query, { node: 'a', allPairs: 'true' });
});
