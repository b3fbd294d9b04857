// Follows the output of a service's tasks.
import type { VNode } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { LogMessage } from '../../core/dashboard-types.ts';
import { describeError } from '../data/dashboard-client.ts';
import { formatTime } from '../data/figures.ts';
import { useCluster } from '../data/live-cluster.ts';
import { Empty, Notice, Panel } from '../widgets/elements.tsx';

/** Maximum number of lines that the page keeps. */
const LINES_MAX = 500;
/** Maximum number of characters that the page shows of a line. */
const LINE_LENGTH_MAX = 2_000;
/** Minimum interval between two redraws, so that a flood of lines cannot block the page. */
const REDRAW_MS = 200;
/** Pattern of a terminal's color code, whose escape character the client has made visible. */
const COLOR_CODE = /\\u001b\[[\d;]*m/g;

/** Line with its finished element. Preact skips an element that it has already drawn. */
interface Line {
  readonly searchText: string;
  readonly element: VNode;
}

function lineOf(message: LogMessage, key: number): Line {
  const plain = message.text.replace(COLOR_CODE, '');
  const text = plain.length > LINE_LENGTH_MAX ? `${plain.slice(0, LINE_LENGTH_MAX)}…` : plain;
  if (message.kind === 'notice') {
    return {
      searchText: text.toLowerCase(),
      element: (
        <p key={key} class="quiet" data-log-notice="">
          {text}
        </p>
      ),
    };
  }
  const { atMs, task, stream } = message;
  const element = (
    <p key={key} data-log-line={stream}>
      <span class="quiet">{formatTime(atMs)}</span>
      <span class="name quiet" title={`${task}, ${stream}`}>
        {task}
      </span>
      <span class="text">{text}</span>
    </p>
  );
  return { searchText: `${task} ${stream} ${text}`.toLowerCase(), element };
}

function useLog(service: string): { readonly lines: readonly Line[]; readonly error?: string } {
  const { client } = useCluster();
  const [log, setLog] = useState<ReturnType<typeof useLog>>({ lines: [] });
  useEffect(() => {
    /** Newest lines. The list is BOUNDED by {@link LINES_MAX}. */
    let lines: readonly Line[] = [];
    let count = 0;
    let redraw: number | undefined;
    const stop = client.follow<LogMessage>(`logs?${new URLSearchParams({ service })}`, {
      onMessages: (messages, isFirst) => {
        const added = messages.slice(-LINES_MAX).map((message) => lineOf(message, count++));
        // A new connection repeats the recent lines.
        lines = [...(isFirst ? [] : lines), ...added].slice(-LINES_MAX);
        redraw ??= setTimeout(() => {
          redraw = undefined;
          setLog({ lines });
        }, REDRAW_MS);
      },
      onError: (error) => error && setLog({ lines, error: describeError(error) }),
    });
    return () => {
      clearTimeout(redraw);
      stop();
    };
  }, [client, service]);
  return log;
}

/** Shows the newest lines. Scrolling up pauses the log, so that the lines stay in place. */
export function LogPanel({ service }: { readonly service: string }): VNode {
  const { lines, error } = useLog(service);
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
