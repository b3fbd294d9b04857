import type { HttpListing } from '../../../protocol/messages/http-messages.ts';

type Certificate = HttpListing['Routes'][number]['Certificate'];

export function problemText({ Error: problem = '', Failures, NextAttemptAt }: Certificate): string {
  return Failures > 0 ? `${problem} Next attempt: ${wholeSeconds(NextAttemptAt)}.` : problem;
}

export function wholeSeconds(timestamp = ''): string {
  return timestamp.replace(/\.\d+/, '');
}
