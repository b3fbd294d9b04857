import { expectedAnswer } from './differences.ts';
import type { Answers } from './questions.ts';
import { recordedAnswers } from './recording.ts';
import { type Plan, tasksOf } from './stacks.ts';

/**
 * Returns a line for each answer that is not the expected one. Swarm must repeat its recorded
 * answers, and weft must give them with the listed differences.
 */
export function wrongAnswers(plan: Plan, answers: Answers, from: 'weft' | 'Swarm'): string[] {
  const recorded = recordedAnswers(plan);
  return plan.services.flatMap((service) =>
    tasksOf(service).flatMap(({ label }) => {
      const [given = {}, swarm = {}] = [answers[label], recorded[label]];
      return Object.keys({ ...given, ...swarm }).flatMap((question) => {
        const [answer = '', before = ''] = [given[question], swarm[question]];
        const expected = from === 'weft' ? expectedAnswer(plan, service, question, swarm) : before;
        if (answer === expected) return [];
        return `${label} asks ${question}: got [${answer}], expected [${expected}], recorded [${before}]`;
      });
    }),
  );
}
