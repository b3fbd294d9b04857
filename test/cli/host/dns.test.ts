// Tests of `weft dns`: lookups, and the instructions for setting up DNS on a host.
import { test } from 'tap';
import { dnsGuide } from '../../../src/cli/host/dns-command.ts';
import { lines, startFakeAgent, weft } from '../fake-agent.ts';

const ANSWER = {
  server: '10.0.1.1:53',
  from: 'backend',
  name: 'web',
  type: 'A',
  result: 'NOERROR',
  isOwn: true,
  records: [
    {
      name: 'web',
      type: 'A',
      ttlSeconds: 5,
      data: '10.0.1.2',
      network: 'backend',
      of: 'service web',
    },
  ],
};
const OTHER = {
  server: '127.0.0.89:53',
  name: 'example.com',
  type: 'AAAA',
  result: 'NXDOMAIN',
  isOwn: false,
  records: [],
};

test('`dns` prints each DNS record with its network and owner', async (t) => {
  const agent = await startFakeAgent(t, { 'GET /weft/names/lookup': { answers: [ANSWER, OTHER] } });
  const { stdout } = await weft(agent, ['dns', 'web', '--network', 'backend', '--type', 'a']);
  t.equal(
    stdout,
    lines(
      'web A: NOERROR (network backend queries 10.0.1.1:53)',
      'NAME      TTL       TYPE      DATA       NETWORK   OF',
      'web       5         A         10.0.1.2   backend   service web',
      '',
      'example.com AAAA: NXDOMAIN, from an upstream resolver (this host queries 127.0.0.89:53)',
    ),
  );
  t.same(agent.requests.at(-1)?.query, { name: 'web', network: 'backend', type: 'A' });
  const json = await weft(agent, ['dns', 'web', '--json']);
  t.same(
    json.stdout
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line)),
    [ANSWER, OTHER],
  );
});

test('`dns` rejects an unsupported record type, and --network without a name to look up', async (t) => {
  const agent = await startFakeAgent(t, {});
  t.match(await weft(agent, ['dns', 'web', '--type', 'any']), {
    code: 1,
    stderr: 'Cannot look up records of type "any": expected one of A, AAAA, PTR',
  });
  t.match(await weft(agent, ['dns', '--network', 'x']), {
    code: 1,
    stderr: 'Cannot use --network or --type without a query',
  });
});

const addresses = [{ address: '10.0.1.1:53', network: 'backend' }, { address: '127.0.0.89:53' }];

test('the setup instructions of `weft dns` cover only the software found on the host', async (t) => {
  const host = { nameservers: ['127.0.0.53'], has: ['systemd-resolved', 'docker'] };
  const agent = await startFakeAgent(t, { 'GET /weft/names': { addresses, host } });
  const { stdout } = await weft(agent, ['dns']);
  t.match(stdout, 'with the DNS server at 127.0.0.89:53');
  const unit = ['dns weft0 127.0.0.89', 'domain weft0 ~weft', 'default-route weft0 false'];
  t.match(stdout, unit.map((words) => `ExecStart=resolvectl ${words}\n`).join(''));
  t.notMatch(stdout, '[Resolve]', 'a global server would receive all queries');
  t.match(stdout, '{"dns": ["172.17.0.1"]}');
  t.notMatch(stdout, 'dnsmasq');
  t.notMatch(stdout, '/etc/resolv.conf');
  const json = await weft(agent, ['dns', '--json']);
  t.same(JSON.parse(json.stdout), { addresses, host });
});

test('the setup instructions of `weft dns` fall back to resolv.conf and detect an existing setup', (t) => {
  const alone = dnsGuide({ addresses, host: { nameservers: ['192.0.2.1'], has: [] } });
  t.match(alone, "printf 'nameserver 127.0.0.89\\n%s\\n'");
  const used = dnsGuide({ addresses, host: { nameservers: ['127.0.0.89'], has: ['dnsmasq'] } });
  t.match(used, 'This host already uses that server');
  t.match(used, "printf 'server=/weft/127.0.0.89\\n");
  t.end();
});

test('the setup instructions of `weft dns` handle a custom port, a busy address and a disabled stub resolver', (t) => {
  const has = ['systemd-resolved', 'dnsmasq', 'NetworkManager'] as const;
  const failure = 'it is taken';
  const other = dnsGuide({ addresses: [{ address: '[fd00::1]:54', failure }], host: { has } });
  t.match(other, 'resolvectl dns weft0 [fd00::1]:54\n');
  t.match(other, 'server=/weft/fd00::1#54');
  t.match(other, 'The agent cannot listen on that address: it is taken.');
  t.match(
    dnsGuide({ addresses: [{ address: '127.0.0.1:54' }], host: {} }),
    '/etc/resolv.conf does not support ports',
  );
  t.match(dnsGuide({ addresses: addresses.slice(0, 1), host: {} }), 'runs without --dns-stub');
  t.end();
});
