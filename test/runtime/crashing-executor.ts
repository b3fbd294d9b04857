// Task executor process that kills itself with SIGKILL when its task reports the n-th status.
// Arguments: state directory, network namespace prefix, task as JSON, and n.
import { join } from 'node:path';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { runCommand } from '../../src/io/process.ts';
import type { TaskAssignment } from '../../src/protocol/session-protocol.ts';
import { ProcessRuntime } from '../../src/runtime/process-runtime.ts';
import { SecretStore } from '../../src/runtime/secret-store.ts';
import { TaskExecutor } from '../../src/runtime/task-executor.ts';
import { TaskStore } from '../../src/runtime/task-store.ts';

const [directory = '', netnsPrefix = '', text = '', statuses = ''] = process.argv.slice(2);
const task = JSON.parse(text) as TaskAssignment;
const clock = { nowMs: () => performance.now(), epochMs: () => Date.now() };
const contents = new SecretStore({ log: SILENT_LOG, run: runCommand }, join(directory, 'contents'));
const content = (id: string) => contents.get(id);
const runtime = new ProcessRuntime(
  { clock, log: SILENT_LOG, content },
  { stateDirectory: join(directory, 'processes'), netnsPrefix },
);
let left = Number(statuses);
const executor = new TaskExecutor({
  clock,
  log: SILENT_LOG,
  store: new TaskStore({ log: SILENT_LOG }, join(directory, 'tasks')),
  runtimes: { process: runtime },
  network: { attach: async () => [], drain: async () => {}, detach: async () => {} },
  report: () => {
    left -= 1;
    if (left === 0) process.kill(process.pid, 'SIGKILL');
  },
});
await executor.restore();
const data = Buffer.from('hunter2\n').toString('base64');
await contents.take([{ id: 'password', data }], new Set(['password']));
executor.assign([task]);
