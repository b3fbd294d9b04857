import { eventually } from '../../support/lab/cluster.ts';
import { holderAmong, macOf, ownersOf, viewOf } from '../../support/lab/floating-lab.ts';
import { testGuide, withLabAddresses } from './guide-cluster.ts';

const SITE = 'http://192.0.2.100:8080/';

testGuide(
  'floating-addresses.md',
  'an address outlasts the drain of its holder',
  async (t, guide) => {
    const { upTo, run, get, failuresDuring, replacements, lab, client, agents } = guide;
    const address = withLabAddresses(guide, '192.0.2.100');
    /** Returns the nodes that answer the client's ARP request. */
    const holders = async (): Promise<string[]> => {
      const owners = await ownersOf(lab, client, address);
      const macs = await Promise.all(agents.map(({ host }) => macOf(lab, host)));
      return owners.map((mac) => agents[macs.indexOf(mac)]!.host.name);
    };

    const [, first = ''] = /(host\d)/.exec(await upTo('address ls')) ?? [];
    t.same(await holders(), [first]);
    replacements.set('host2', first);

    const old = agents.find(({ host }) => host.name === first)!;
    const hasLetGo = async () => (await viewOf(old, address))?.isHeld !== true || undefined;
    const drain = async () => {
      await upTo('--availability drain');
      await eventually('the drained node lets go', hasLetGo);
    };
    t.same(await failuresDuring(SITE, drain), [], 'no request fails');
    const moved = await holders();
    t.ok(moved.length === 1 && moved[0] !== first, `the address has moved to ${moved}`);

    await upTo('--name mail');
    const [own] = /^\S+(?= +mail .* public )/m.exec(await run('weft address ls')) ?? [];
    t.equal(own, withLabAddresses(guide, '192.0.2.112'));
    // `service create` waits for no holder.
    await holderAmong(agents, `${own}`);
    const [task] = (await get('http://192.0.2.112:8080/')).body.split(' ');
    t.equal(
      await run('weft service exec mail hostname'),
      `${task}\n`,
      'mail has the same port there',
    );
  },
);
