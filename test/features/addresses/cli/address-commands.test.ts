// Tests `weft address`, the flags for addresses and `x-weft-address`, with a real manager.
import { test } from 'tap';
import { startRealManager } from '../../../cli/real-manager.ts';

const CREATE = 'service create -d --runtime process -p 443:8443';
const DEPLOY = 'stack deploy -d -c stack.yml st';
const OWNERS = 'address ls --format {{.Address}}={{.Service}}';

test('`weft address` adds, lists, inspects, completes and removes addresses and pools', async (t) => {
  const { run, must } = await startRealManager(t);
  const output = async (line: string) => (await run(line)).stdout;
  await must('address pool add public 198.51.100.16/28 --constraint node.labels.edge==true');
  await must(`${CREATE} --name web x`);
  t.equal(await output('address add public --service web'), '198.51.100.16\n');
  t.equal(await output('address add 2001:DB8::1'), '2001:db8::1\n');
  t.match(
    await output('address ls'),
    /^ADDRESS +SERVICE +PORTS +POOL +NODE +MESSAGE\n198.51.100.16 +web +443->8443\/tcp +public +no node meets the constraints\n2001:db8::1 +\(shared\) /,
  );
  t.equal(await output('address ls -q'), '198.51.100.16\n2001:db8::1\n');
  t.match(await output('address pool ls'), /public +198.51.100.16\/28 +1 +node.labels.edge==true/);
  t.equal(await output('address inspect -f {{.Service.Name}} 198.51.100.16'), 'web\n');
  t.equal(await output('service ls --format {{.Ports}}'), '198.51.100.16:443->8443/tcp\n');
  t.match(await output('service inspect --pretty web'), 'Floating Addresses:\t198.51.100.16\n');
  t.equal(await output('completion words -- address rm 2'), 'words\n2001:db8::1\t\n');
  t.equal(await output('completion words -- service create --address p'), 'words\npublic\t\n');
  t.match(await run('address rm 198.51.100.9 198.51.100.16 2001:db8:0::1'), {
    code: 1,
    stderr: 'address 198.51.100.9 not found',
  });
  await must('address pool rm public');
  t.equal((await output('address ls -q')) + (await output('address pool ls -q')), '');
});

test('`weft address add` waits for a holder, and warns if none comes', async (t) => {
  const address = '198.51.100.1';
  let looks = 0;
  const addressHolders = () => [
    ++looks > 3 ? { address, nodeId } : { address, reason: 'no-node' as const },
    { address: '198.51.100.2', reason: 'in-use' as const },
  ];
  const manager = await startRealManager(t, { deps: { addressHolders } });
  const nodeId: string = manager.nodeId;
  t.has(await manager.run(`address add ${address}`), { code: 0, stderr: '' });
  t.equal((await manager.run('address ls --format {{.Node}}')).stdout, 'alpha\n');
  t.has(await manager.run('address add 198.51.100.2'), {
    code: 0,
    stdout: '198.51.100.2\n',
    stderr:
      'Warning: no node holds the address 198.51.100.2 yet: another host answers for the address\n',
  });
});

test('an address lists only the ports that answer there, with their restrictions', async (t) => {
  const { run, must } = await startRealManager(t);
  await must('address add 198.51.100.1');
  const ports = [
    '127.0.0.1:5432:80',
    '198.51.100.1:81:80',
    'published=82,target=80,from=10.0.0.0/8',
    'published=83,target=80,on=127.0.0.1,on=eth1',
  ];
  await must(`${CREATE} --name web ${ports.map((port) => `-p ${port}`).join(' ')} x`);
  t.equal(
    (await run('address ls --format {{.Ports}}')).stdout,
    '81->80/tcp, 82->80/tcp (from=10.0.0.0/8), 83->80/tcp (on=eth1), 443->8443/tcp\n',
  );
});

test('flags set, add and remove the addresses of a service', async (t) => {
  const { run, must } = await startRealManager(t);
  await must('address pool add public 198.51.100.16/28');
  await must(`${CREATE} --name web --address public,198.51.100.1 x`);
  await must('service update -d web --address-rm 198.51.100.1 --address-add 198.51.100.2');
  t.equal((await run(OWNERS)).stdout, '198.51.100.2=web\n198.51.100.16=web\n');
  await must('service update -d web --address 198.51.100.3');
  t.equal((await run(OWNERS)).stdout, '198.51.100.3=web\n');
  t.match((await run('service update -d web --address-rm public')).stderr, 'requests 198.51.100.3');
  t.match((await run('service update -d web --address 1.2.3')).stderr, /--address.*"1.2.3"/);
  t.match(await run('service update -d web --address-rm 198.51.100.3'), {
    code: 0,
    stderr: 'its ports now answer on every node',
  });
});

test('a stack gets its addresses completely or not at all', async (t) => {
  const { run, must } = await startRealManager(t);
  await must('address pool add public 198.51.100.16');
  const stack = (second: string) => `x-weft-runtime: process
services:
  a: {command: x, ports: ["443:443"], x-weft-address: public}
  b:
    command: x
    ports: ["443:443"]
    x-weft-address: ${second}
`;
  t.match((await run(DEPLOY, stack('public'))).stderr, /stack.yml:7.*no address of 198.51.100.16/);
  t.match((await run(DEPLOY, stack('1.2.3'))).stderr, /stack.yml:7.*as a floating address/);
  t.equal((await run('service ls -q')).stdout, '');
  await must(DEPLOY, stack('[198.51.100.1]'));
  await must(DEPLOY, stack('[198.51.100.1, 198.51.100.2]'));
  t.equal((await run(OWNERS)).stdout, '198.51.100.1=st_b\n198.51.100.2=st_b\n198.51.100.16=st_a\n');
});
