import type { Feature } from '../../../node/feature.ts';
import { ExecAnswers } from './exec-answers.ts';

export const EXEC: Feature<undefined> = {
  name: 'exec',
  create(node) {
    const answers = new ExecAnswers({
      // In the node's own scope, commands end before the parts that run their tasks.
      scope: node.scope,
      trust: () => node.caller,
      start: (taskId, command) => node.tasks.executor.exec(taskId, command),
    });
    return {
      api: undefined,
      requested: (message) => {
        if (message.kind === 'exec') answers.receive(message);
      },
    };
  },
};
