// Tests API requests to an agent that is restarting.
import { test } from 'tap';
import { HttpError } from '../../src/io/http-client.ts';
import { canMakeLab, Lab } from '../support/lab.ts';
import { startManagers } from '../support/manager-hosts.ts';

/** Pattern of the responses of a host that is not a manager or not in a cluster. */
const WRONG = /not a swarm manager|inactive|"cluster":null|not part of a swarm/;

test('a restarting manager never responds that it is not a manager', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const { managers } = await startManagers(lab, { managers: 1, workers: 0 }, {});
  const [manager] = managers;
  if (manager === undefined) throw new Error('expected a manager');
  const answers: string[] = [];
  let isOver = false;
  const ask = async (path: string): Promise<void> => {
    while (!isOver) {
      const answer = await manager.api.json('GET', path).catch((error: HttpError) => error);
      const isDown = answer instanceof HttpError && answer.detail.code === 'UNREACHABLE';
      if (isDown) await new Promise((resolve) => setTimeout(resolve, 10));
      else answers.push(answer instanceof HttpError ? answer.message : JSON.stringify(answer));
    }
  };
  for (const stop of [() => manager.stop(), () => manager.kill()]) {
    isOver = false;
    await stop();
    const asking = ['/nodes', '/info', '/weft/status', '/services'].map(ask);
    await manager.start();
    t.match(await manager.list('node', 'ls'), [{ ManagerStatus: 'Leader' }]);
    isOver = true;
    await Promise.all(asking);
  }
  t.ok(answers.length > 0);
  t.same(
    answers.filter((answer) => WRONG.test(answer)),
    [],
  );
});
