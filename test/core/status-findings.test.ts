import { test } from 'tap';
import {
  isStatusCommand,
  type StatusFacts,
  statusFindings,
} from '../../src/protocol/status-findings.ts';

const NOW = '2030-01-01T00:00:00.000Z';

test('a healthy status has no findings', (t) => {
  const status: StatusFacts = {
    certificate: { notAfter: '2030-01-01T00:00:01.000Z' },
    manager: { state: 'following' },
    cluster: { connected: true },
    paths: [{ node: 'b', fastPath: { state: 'open' } }],
    names: [{ address: '127.0.0.89:53' }],
    labelled: [{ name: 'web', problems: [] }],
  };
  t.same([...statusFindings({}), ...statusFindings(status, NOW)], []);
  t.end();
});

test('each problem of a status becomes a finding that names the node', (t) => {
  const blocked = { state: 'blocked', port: 4790, blockedAt: 'output' } as const;
  const findings = statusFindings(
    {
      node: { hostname: 'host1', advertiseAddress: '192.0.2.1', isAddressMissing: true },
      problems: ['The disk is full'],
      certificate: { notAfter: '2029-12-31T23:59:59.000Z' },
      manager: { state: 'locked' },
      cluster: { connected: false },
      portConflicts: [{ protocol: 'udp', port: 53, holder: 'dnsmasq' }],
      networkConflicts: [{ network: 'app', subnet: '10.0.1.0/24', holder: 'eth1' }],
      failedRepairs: [{ part: 'routes', error: 'EPERM' }],
      names: [{ address: '127.0.0.89:53', failure: 'in use' }],
      paths: ['2', '3'].map((node) => ({ node, fastPath: blocked })),
      peers: ['2', '3'].map((id) => ({ id, name: `host${id}` })),
      tasks: [{ name: 'web.1', closedPorts: ['80'] }],
      labelled: [{ name: 'old', problems: ['no such network'] }],
    },
    NOW,
  );
  const byCode = new Map(findings.map((finding) => [finding.code, finding]));
  t.equal(byCode.size, 12);
  t.same(
    findings.filter(
      ({ text, command }) => !text.includes('host1') || !isStatusCommand(command ?? ''),
    ),
    [],
  );
  t.equal(byCode.get('port-conflict')?.command, "ss -ulpn 'sport = :53'");
  t.match(byCode.get('fast-path-blocked')?.text, /to host2, host3: .* output firewall/);
  t.end();
});
