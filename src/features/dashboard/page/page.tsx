// Entry point of the dashboard's page.
import { options, render, type VNode } from 'preact';
import { useEffect, useMemo, useState } from 'preact/hooks';
import { ClusterContext, LiveCluster } from './data/live-cluster.ts';
import { parseRoute } from './data/page-routes.ts';
import { readSetting, takeTokenFromUrl } from './data/stored-settings.ts';
import { PageShell } from './page-shell.tsx';

function Dashboard(): VNode {
  const [token, setToken] = useState(() => takeTokenFromUrl() ?? readSetting('token') ?? '');
  const [fragment, setFragment] = useState(location.hash);
  const cluster = useMemo(() => new LiveCluster(token), [token]);
  useEffect(() => cluster.start(), [cluster]);
  useEffect(() => {
    const onChange = (): void => {
      const given = takeTokenFromUrl();
      if (given !== undefined) setToken(given);
      setFragment(location.hash);
    };
    onChange();
    addEventListener('hashchange', onChange);
    return () => removeEventListener('hashchange', onChange);
  }, []);
  return (
    <ClusterContext.Provider value={cluster}>
      <PageShell key={token} route={parseRoute(fragment)} hasToken={token !== ''} />
    </ClusterContext.Provider>
  );
}

/** Redraws the page. Restores the focus, which an element loses when its row moves. */
function redrawWithFocus(redraw: () => void): void {
  const focused = document.activeElement;
  redraw();
  const isLost = focused !== document.body && document.activeElement === document.body;
  if (isLost && focused instanceof HTMLElement) focused.focus({ preventScroll: true });
}

options.debounceRendering = (redraw) => queueMicrotask(() => redrawWithFocus(redraw));
render(<Dashboard />, document.getElementById('page') ?? document.body);
