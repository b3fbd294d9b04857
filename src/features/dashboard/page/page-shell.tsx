// Selects the page for a route, and reports the state of the connection.
import type { VNode } from 'preact';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import type { DashboardState } from '../../../protocol/dashboard-types.ts';
import { useCluster } from './data/live-cluster.ts';
import { hrefOf, type Route } from './data/page-routes.ts';
import { findNode, NodePage } from './pages/node-page.tsx';
import { OverviewPage } from './pages/overview-page.tsx';
import { RefusalPage } from './pages/refusal-page.tsx';
import { SearchPage } from './pages/search-page.tsx';
import { ServicePage } from './pages/service-page.tsx';
import { TopBar } from './top-bar.tsx';
import { Ago, Command, Empty } from './widgets/elements.tsx';
import { Icon } from './widgets/icons.tsx';

export function PageShell({
  route,
  hasToken,
}: {
  readonly route: Route;
  readonly hasToken: boolean;
}): VNode {
  const cluster = useCluster();
  const connection = cluster.connection.value.state;
  const isLocked = connection === 'unauthorized';
  const state = isLocked ? undefined : cluster.state.value;
  const href = hrefOf(route);
  const main = useRef<HTMLElement>(null);
  const shownHref = useRef(href);
  useLayoutEffect(() => {
    if (shownHref.current === href) return;
    shownHref.current = href;
    cluster.pointed.value = undefined;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [cluster, href]);
  const title = titleOf(route, state);
  useEffect(() => {
    document.title = title;
  }, [title]);
  return (
    <>
      <TopBar route={route} />
      <main ref={main} tabIndex={-1} class={`${route.page}-page ${connection}`}>
        {isLocked && <TokenNeeded hasToken={hasToken} />}
        {connection === 'lost' && <ConnectionLost />}
        {connection === 'connecting' && <Empty>Connecting to the agent…</Empty>}
        {state && <CurrentPage key={href} route={route} state={state} />}
      </main>
    </>
  );
}

function CurrentPage({
  route,
  state,
}: {
  readonly route: Route;
  readonly state: DashboardState;
}): VNode {
  switch (route.page) {
    case 'service':
      return <ServicePage state={state} name={route.name} />;
    case 'node':
      return <NodePage state={state} name={route.name} />;
    case 'refused':
      return <RefusalPage state={state} {...route} />;
    case 'flows':
      return <SearchPage state={state} text={route.q} />;
    default:
      return <OverviewPage state={state} view={route.page} />;
  }
}

function titleOf(route: Route, state: DashboardState | undefined): string {
  if (state === undefined) return 'weft';
  const name = 'name' in route ? route.name : route.page;
  const node = route.page === 'node' ? findNode(state, name) : undefined;
  return `${node?.name ?? name} · weft on ${state.viewer.hostname}`;
}

function TokenNeeded({ hasToken }: { readonly hasToken: boolean }): VNode {
  return (
    <div class="panel locked">
      <h1>{hasToken ? 'The agent does not accept this token' : 'This page needs a token'}</h1>
      <p>
        Run this command on the node, and open the URL that it prints. The URL contains the token.
      </p>
      <Command text="weft dashboard" />
    </div>
  );
}

function ConnectionLost(): VNode {
  const { state, connection, updatedAtMs } = useCluster();
  const Heading = state.value ? 'h2' : 'h1';
  const reason = connection.value.state === 'lost' ? connection.value.reason : undefined;
  return (
    <section class="banner fault" aria-label="Connection">
      <header aria-live="assertive">
        <Icon name="fault" />
        <Heading>
          {reason ??
            `The agent${state.value ? ` on ${state.value.viewer.hostname}` : ''} does not answer.`}
        </Heading>
      </header>
      <ul class="findings">
        <li>
          <p>
            {state.value && (
              <>
                The page shows the cluster as it was <Ago atMs={updatedAtMs.value} />.{' '}
              </>
            )}
            The page keeps trying. Check the agent, and your SSH tunnel if you use one.
          </p>
          <Command text="weft status" />
        </li>
      </ul>
    </section>
  );
}
