import type { ComponentChildren, VNode } from 'preact';
import { useId, useRef, useState } from 'preact/hooks';
import type { DashboardState, Party } from '../../../../protocol/dashboard-types.ts';
import { formatAge, formatTime } from '../data/figures.ts';
import { useCluster } from '../data/live-cluster.ts';
import { hrefOf } from '../data/page-routes.ts';
import { Icon } from './icons.tsx';

/** Time for which a button confirms a copy. */
const CONFIRMATION_MS = 2_000;

interface Parent {
  readonly children?: ComponentChildren;
}

interface PanelProps extends Parent {
  readonly title: string;
  readonly class?: string;
  /** Short text beside the title. */
  readonly note?: ComponentChildren;
  /** Controls at the right end of the title's line. */
  readonly tools?: ComponentChildren;
}

export function Panel({ title, class: name = '', note, tools, children }: PanelProps): VNode {
  const id = useId();
  return (
    <section class={`panel ${name}`} aria-labelledby={id}>
      <header>
        <h2 id={id}>{title}</h2>
        <span class="note">{note}</span>
        {tools}
      </header>
      {children}
    </section>
  );
}

/** Shows content that scrolls inside its panel, also by keyboard. */
export function Scroller({ label, children }: Parent & { readonly label: string }): VNode {
  return (
    // biome-ignore lint/a11y: Safari scrolls by keyboard only what can have the focus.
    <div class="scroller" role="group" aria-label={label} tabIndex={0}>
      {children}
    </div>
  );
}

/** Explains why a panel has no content. */
export function Empty({ children }: Parent): VNode {
  return <div class="empty">{children}</div>;
}

/** Shows a problem that affects only one panel. */
export function Notice({ children }: Parent): VNode {
  return (
    <p class="notice">
      <Icon name="warning" />
      <span>{children}</span>
    </p>
  );
}

/** Shows a shell command with a button that copies the command. A line breaks between words. */
export function Command({ text }: { readonly text: string }): VNode {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);
  const copy = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      // Browsers offer the clipboard's API only on loopback and with HTTPS.
      if (code.current) getSelection()?.selectAllChildren(code.current);
      if (!document.execCommand('copy')) return;
    }
    setCopied(true);
    setTimeout(() => setCopied(false), CONFIRMATION_MS);
  };
  return (
    <span class="command">
      <code ref={code}>
        {text
          .split(/( )/)
          .map((word, index) => (word === ' ' ? word : <span key={index}>{word}</span>))}
      </code>
      <button
        type="button"
        title="Copy"
        aria-label={isCopied ? 'Copied' : `Copy ${text}`}
        onClick={() => void copy()}
      >
        <Icon name={isCopied ? 'copied' : 'copy'} />
      </button>
    </span>
  );
}

/** Shows the time since `atMs`, such as `2m ago`. */
export function Ago({ atMs }: { readonly atMs: number }): VNode {
  const { nowMs } = useCluster();
  return <span title={formatTime(atMs)}>{formatAge(nowMs.value - atMs)} ago</span>;
}

/** Shows a figure or a word that needs attention. */
export function Warning({ children }: Parent): VNode {
  return (
    <strong class="warning">
      <Icon name="warning" /> {children}
    </strong>
  );
}

function nameLink(name: string, href: string): VNode {
  return (
    <a class="name" href={href} title={name}>
      {name}
    </a>
  );
}

export function ServiceLink({ name }: { readonly name: string }): VNode {
  return nameLink(name, hrefOf({ page: 'service', name }));
}

/** Links to the page of a node. The id tells nodes with the same host name apart. */
export function NodeLink({ name, id }: { readonly name: string; readonly id?: string }): VNode {
  return nameLink(name, hrefOf({ page: 'node', name: id ?? name }));
}

/** Returns the page of a service, or the flows of any other party. */
export function partyHref({ kind, name }: Party): string {
  return hrefOf(
    kind === 'service' ? { page: 'service', name } : { page: 'flows', q: `with:${name}` },
  );
}

export function PartyLink({ party }: { readonly party: Party }): VNode {
  return nameLink(party.name, partyHref(party));
}

/** Lists named values, and omits those without a value. */
export function Facts({ facts }: { readonly facts: Record<string, ComponentChildren> }): VNode {
  return (
    <dl class="facts">
      {Object.entries(facts)
        .filter(([, value]) => value)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

/** Props of a page whose URL names a service or a node. */
export interface PageProps {
  readonly state: DashboardState;
  readonly name: string;
}

export function PageTitle(
  props: Parent & { readonly kind: string; readonly title: string },
): VNode {
  const { kind, title, children } = props;
  return (
    <div class="page-title">
      <p>
        <a href="#/">Overview</a> / {kind}
      </p>
      <h1>{title}</h1>
      {children}
    </div>
  );
}
