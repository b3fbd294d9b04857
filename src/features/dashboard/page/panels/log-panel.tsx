// Follows the output of a service's tasks.
import type { VNode } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { LogMessage } from '../../../../protocol/dashboard-types.ts';
import { describeError } from '../data/dashboard-client.ts';
import { formatTime } from '../data/figures.ts';
import { useCluster } from '../data/live-cluster.ts';
import { Empty, Notice, Panel } from '../widgets/elements.tsx';

const LINES_MAX = 500;
const NOTICES_MAX = 3;
const LINE_LENGTH_MAX = 2_000;
/** Minimum interval between two redraws, so that a flood of lines cannot block the page. */
const REDRAW_MS = 200;
/** Pattern of a terminal's color code, whose escape character the client has made visible. */
const COLOR_CODE = /\\u001b\[[\d;]*m/g;

/** Line with its finished element. Preact skips an element that it has already drawn. */
interface Line {
  readonly atMs: number;
  readonly searchText: string;
  readonly element: VNode;
}

interface TaskLog {
  /** Newest lines, in the order of their times. The list is BOUNDED by {@link LINES_MAX}. */
  readonly lines: readonly Line[];
  /** Notices about the log. The list is BOUNDED by {@link NOTICES_MAX}. */
  readonly notices: readonly string[];
  readonly error?: string;
}

const NO_LOG: TaskLog = { lines: [], notices: [] };

function lineOf(message: Extract<LogMessage, { kind: 'line' }>, key: number): Line {
  const { atMs, task, stream, isCanary } = message;
  const plain = message.text.replace(COLOR_CODE, '');
  const text = plain.length > LINE_LENGTH_MAX ? `${plain.slice(0, LINE_LENGTH_MAX)}…` : plain;
  const element = (
    <p key={key} data-log-line={stream}>
      <span class="quiet">{formatTime(atMs)}</span>
      <span class="name quiet" title={`${task}, ${stream}`}>
        {task}
      </span>
      {isCanary && <small class="tag">canary</small>}
      <span class="text">{text}</span>
    </p>
  );
  return {
    atMs,
    searchText: `${task} ${stream} ${isCanary ? 'canary ' : ''}${text}`.toLowerCase(),
    element,
  };
}

function useLog(service: string): TaskLog {
  const { client } = useCluster();
  const [shown, setShown] = useState(NO_LOG);
  useEffect(() => {
    let log = NO_LOG;
    let count = 0;
    let redraw: number | undefined;
    const change = (next: TaskLog): void => {
      log = next;
      redraw ??= setTimeout(() => {
        redraw = undefined;
        setShown(log);
      }, REDRAW_MS);
    };
    const stop = client.follow<LogMessage>(`logs?${new URLSearchParams({ service })}`, {
      onMessages: (messages, isFirst) => {
        // A new connection repeats the recent lines, one task after another.
        const { lines, notices } = isFirst ? NO_LOG : log;
        const added = messages.flatMap((one) => (one.kind === 'line' ? lineOf(one, count++) : []));
        const told = messages.flatMap(({ kind, text }) => (kind === 'notice' ? text : []));
        change({
          lines: [...lines, ...added].sort((a, b) => a.atMs - b.atMs).slice(-LINES_MAX),
          notices: [...new Set([...notices, ...told])].slice(-NOTICES_MAX),
        });
      },
      onError: (error) => error && change({ ...log, error: describeError(error) }),
    });
    return () => {
      clearTimeout(redraw);
      stop();
    };
  }, [client, service]);
  return shown;
}

/** Shows the newest lines. Scrolling up pauses the log, so that the lines stay in place. */
export function LogPanel({ service }: { readonly service: string }): VNode {
  const { lines, notices, error } = useLog(service);
  const [paused, setPaused] = useState<readonly Line[]>();
  const [filter, setFilter] = useState('');
  const box = useRef<HTMLDivElement>(null);
  const shown = (paused ?? lines).filter(({ searchText }) =>
    searchText.includes(filter.toLowerCase()),
  );
  useLayoutEffect(() => {
    if (paused === undefined) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [lines, paused, filter]);
  const onScroll = (): void => {
    const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = box.current ?? {};
    if (scrollHeight - scrollTop - clientHeight > 30) setPaused(paused ?? lines);
  };
  const tools = (
    <>
      <input
        type="search"
        aria-label="Filter the log"
        placeholder="Filter"
        onInput={(event) => setFilter(event.currentTarget.value)}
      />
      <button type="button" onClick={() => setPaused(paused ? undefined : lines)}>
        {paused ? 'Resume' : 'Pause'}
      </button>
    </>
  );
  return (
    <Panel title="Logs" class="logs" note={paused ? 'paused' : !error && 'live'} tools={tools}>
      {error && <Notice>{error}</Notice>}
      {notices.map((text) => (
        <p key={text} class="quiet" data-log-notice="">
          {text}
        </p>
      ))}

      <div
        class="scroller"
        role="log"
        aria-live="off"
        aria-label="Log lines"
        // biome-ignore lint/a11y/noNoninteractiveTabindex: The keyboard scrolls the log.
        tabIndex={0}
        ref={box}
        onScroll={onScroll}
      >
        {shown.map(({ element }) => element)}
        {shown.length === 0 && (
          <Empty>{filter ? 'No line contains this text.' : 'No output yet.'}</Empty>
        )}
      </div>
    </Panel>
  );
}
