// Stands in for `node:async_hooks` in the bundle of tap.
//
// tap charges an uncaught error to the test that caused it. For that it follows every promise with
// async hooks, which makes asynchronous code up to twice as expensive. Here the hooks see only the
// tests themselves, and everything that a test starts inherits its ID from an AsyncLocalStorage.
import { AsyncLocalStorage, AsyncResource as NodeResource } from 'node:async_hooks';

const current = new AsyncLocalStorage({ defaultValue: 0 });
const enabled = new Set();

export const executionAsyncId = () => current.getStore();

export const createHook = (hook) => ({
  enable: () => enabled.add(hook),
  disable: () => enabled.delete(hook),
});

export class AsyncResource extends NodeResource {
  constructor(type) {
    super(type);
    for (const { init } of enabled) init(this.asyncId(), type, executionAsyncId());
  }

  runInAsyncScope(run, self, ...args) {
    return super.runInAsyncScope(() => current.run(this.asyncId(), () => run.apply(self, args)));
  }
}
