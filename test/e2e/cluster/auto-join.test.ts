// Tests init and join by the settings of a configuration file.
import { rmSync, writeFileSync } from 'node:fs';
import { test } from 'tap';
import { allReady, eventually, LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';

interface Status {
  readonly problems: readonly string[];
  readonly cluster?: { readonly id: string };
}

/** Waits until a host outside a cluster reports a problem that matches `pattern`. */
async function waitsFor({ api }: LabAgent, pattern: RegExp): Promise<void> {
  const look = async (): Promise<true | undefined> => {
    const { problems, cluster } = (await api.json('GET', '/weft/status')) as Status;
    return (cluster === undefined && pattern.test(problems.join('\n'))) || undefined;
  };
  await eventually(String(pattern), look, 120_000);
}

test('hosts with the same settings form one cluster, and never a second one', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const config = `${lab.folder}/agent.yaml`;
  const tokenFile = `${lab.folder}/token`;
  const first = new LabAgent(lab, lab.addHost('first'), WEFT, { config });
  const second = new LabAgent(lab, lab.addHost('second'), WEFT, { config });
  const { address } = first.host;
  const settings = [
    `init-node: ${address}`,
    'init-addr-pool: 10.99.0.0/16',
    `join: ["${address}:1", ${address}]`,
    `join-token-file: ${tokenFile}`,
  ];
  writeFileSync(config, settings.join('\n'));
  await Promise.all([first.start(), second.start()]);
  await eventually(
    'init',
    async () => first.log.includes('cluster initialized') || undefined,
    120_000,
  );
  const swarm = (await first.api.json('GET', '/swarm')) as { JoinTokens: { Worker: string } };
  t.match(swarm, { DefaultAddrPool: ['10.99.0.0/16'] });

  await waitsFor(second, /waiting for a join token in/);
  const moved = `${lab.folder}/moved.yaml`;
  writeFileSync(moved, `run-dir: ${second.runDirectory}`);
  const status = [
    'env',
    '-u',
    'WEFT_HOST',
    `WEFT_CONFIG=${moved}`,
    process.execPath,
    WEFT,
    'status',
  ];
  const { stdout } = await lab.exec(second.host, status, 120_000);
  t.match(stdout, `waiting for a join token in ${tokenFile}`, 'the command finds the moved socket');

  writeFileSync(tokenFile, `${swarm.JoinTokens.Worker}\r\n`);
  await allReady(first, 2);
  t.notMatch(second.log, swarm.JoinTokens.Worker);

  await second.api.json('POST', '/swarm/leave');
  await second.stop();
  await second.start();
  await waitsFor(second, /has been in a cluster.*remove .*auto-join.json/);

  await first.stop();
  rmSync(first.stateDirectory, { recursive: true });
  await first.start();
  await waitsFor(first, /cannot join .*shows that a cluster exists, so this host creates none/);
});
