import type { VNode } from 'preact';
import { hrefOf } from '../data/page-routes.ts';

/** Pattern of a name, which includes a task's slot and a host's domain. */
const NAME = /([\w-]+(?:\.[\w-]+)*)/;

interface Sentence {
  readonly text: string;
  readonly node?: string;
  readonly service?: string;
}

/** Shows a sentence in which the first mention of its node and of its service is a link. */
export function LinkedText({ text, node, service }: Sentence): VNode {
  const parts = text.split(NAME);
  const nodeAt = node === undefined ? -1 : parts.indexOf(node);
  const serviceAt = parts.findIndex((part) => part === service || part.startsWith(`${service}.`));
  return (
    <>
      {parts.map((part, index) => {
        if (index !== nodeAt && index !== serviceAt) return part;
        const page = index === nodeAt ? 'node' : 'service';
        const name = (index === nodeAt ? node : service) ?? part;
        return (
          <a key={page} href={hrefOf({ page, name })}>
            {part}
          </a>
        );
      })}
    </>
  );
}
