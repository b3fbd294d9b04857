import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { ManagerStarter } from '../../../src/host/manager/manager-starter.ts';
import { systemScope } from '../../../src/io/system.ts';

test('a recurring failure to open the cluster store is logged only once until the store opens successfully', async (t) => {
  const logged: string[] = [];
  const note = ({ error }: { error?: unknown }) => void logged.push(String(error));
  let fault: string | undefined = 'the disk is read-only';
  const running = { close: async () => {} };
  const holder = new ManagerStarter({
    clusterStore: {
      open: async () => {
        if (fault !== undefined) throw new Error(fault);
        return running;
      },
      close: async () => {},
    },
    scope: systemScope({ ...SILENT_LOG, warn: note, error: note }),
    start: async () => running,
    onStarted: () => {},
    adviceFor: async () => undefined,
  } as never);
  t.teardown(() => holder.close());
  const attempt = async (reason: string | undefined): Promise<void> => {
    fault = reason;
    await holder.pause(async () => {});
  };
  for (const reason of ['a', 'a', 'b', 'b', undefined, 'b']) await attempt(reason);
  t.same(logged, ['Error: a', 'Error: b', 'Error: b']);
});
