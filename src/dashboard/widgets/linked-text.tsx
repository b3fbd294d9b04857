import type { VNode } from 'preact';
import { hrefOf } from '../data/page-routes.ts';

/** Pattern of a name. `web.1` yields `web`, and a host name keeps its domain. */
const NAME = /([\w-]+(?:\.[a-z][\w-]*)*)/i;

interface Sentence {
  readonly text: string;
  readonly node?: string;
  readonly service?: string;
}

/** Shows a sentence in which the first mention of its node and of its service is a link. */
export function LinkedText({ text, node, service }: Sentence): VNode {
  const parts = text.split(NAME);
  const pieces: (string | VNode)[] = [''];
  for (const [index, name] of parts.entries()) {
    const page = name === node ? 'node' : name === service ? 'service' : undefined;
    if (page !== undefined && parts.indexOf(name) === index) {
      pieces.push(
        <a key={page} href={hrefOf({ page, name })}>
          {name}
        </a>,
        '',
      );
    } else {
      pieces.push(`${pieces.pop()}${name}`);
    }
  }
  return <>{pieces}</>;
}
