// Shows the two views, the serving node, the search field, the age of the data and the choice of colors.
import type { VNode } from 'preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import { shortDuration } from '../../../core/durations.ts';
import { useCluster } from './data/live-cluster.ts';
import { hrefOf, type Route } from './data/page-routes.ts';
import { readSetting, writeSetting } from './data/stored-settings.ts';
import { SearchField } from './pages/search-page.tsx';
import { Icon } from './widgets/icons.tsx';

/** Age from which the page warns of old data. */
const OLD_MS = 10_000;
const VIEWS = [
  ['overview', 'Services'],
  ['traffic', 'Traffic'],
] as const;
const THEMES = ['system', 'light', 'dark'];

export function TopBar({ route }: { readonly route: Route }): VNode {
  const viewer = useCluster().state.value?.viewer;
  return (
    <header class="top-bar">
      <a class="brand" href="#/">
        <img src="icon.svg" alt="" /> weft
      </a>
      <nav aria-label="Views">
        {VIEWS.map(([page, title]) => (
          <a
            key={page}
            href={hrefOf({ page })}
            aria-current={route.page === page ? 'page' : undefined}
          >
            {title}
          </a>
        ))}
      </nav>
      <span class="viewer name">
        {viewer && [viewer.hostname, viewer.role ?? [], viewer.version].flat().join(' · ')}
      </span>
      {viewer && <SearchField current={route.page === 'flows' ? route.q : ''} />}
      <DataAge />
      <ThemeButton />
    </header>
  );
}

function DataAge(): VNode | null {
  const { state, connection, nowMs, updatedAtMs } = useCluster();
  if (state.value === undefined) return null;
  const { nodesAtMs = updatedAtMs.value, managerAtMs } = state.value.ages;
  const ageMs = nowMs.value - nodesAtMs;
  const managerAgeMs = nowMs.value - (managerAtMs ?? nowMs.value);
  const isLive = connection.value.state === 'live';
  const isFresh = isLive && ageMs < OLD_MS;
  return (
    <span class="age" title="Age of the data" data-connection={connection.value.state}>
      <Icon name={isFresh ? 'ok' : 'warning'} />
      {isFresh ? 'Live' : isLive ? 'Delayed' : 'Offline'}
      <span class="quiet">
        · {shortDuration(ageMs)} old
        {isLive && managerAgeMs >= OLD_MS && `, manager’s data ${shortDuration(managerAgeMs)}`}
      </span>
    </span>
  );
}

function ThemeButton(): VNode {
  const [theme, setTheme] = useState(readSetting('theme') ?? 'system');
  useLayoutEffect(() => document.documentElement.setAttribute('data-theme', theme), [theme]);
  const next = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length] ?? 'system';
  const label = `Colors: ${theme}. Switch to ${next}`;
  const onClick = (): void => {
    setTheme(next);
    writeSetting('theme', next);
  };
  return (
    <button type="button" class="theme-button" title={label} aria-label={label} onClick={onClick}>
      <Icon name="theme" />
    </button>
  );
}
