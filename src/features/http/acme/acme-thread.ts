import { IdleThread } from '../../../io/threads/idle-thread.ts';
import { workerUrl } from '../../../io/worker-url.ts';
import { type AcmeClient, AcmeError } from '../../../protocol/pki/acme.ts';
import type { AcmeAnswer, AcmeCall } from './acme-worker.ts';

/** Idle timeout of the thread, which outlasts the pauses within an order. */
const IDLE_MS = 20_000;

/** Returns a client whose libraries occupy memory only during orders, and block no other work. */
export function acmeOnThread(): AcmeClient {
  const thread = new IdleThread<AcmeCall, AcmeAnswer>(
    workerUrl(import.meta.url, './acme-worker'),
    IDLE_MS,
    'the thread of the ACME client has exited',
  );
  const remote =
    (method: keyof AcmeClient) =>
    async (...args: unknown[]): Promise<never> => {
      const answer = await thread.ask({ method, args });
      if ('problem' in answer) throw new AcmeError(answer.problem);
      // The cast is safe: the thread has called the method of the same name.
      return answer.result as never;
    };
  return {
    newKey: remote('newKey'),
    register: remote('register'),
    order: remote('order'),
    findOrder: remote('findOrder'),
    advance: remote('advance'),
    renewalAdvice: remote('renewalAdvice'),
  };
}
