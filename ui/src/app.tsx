// The frame around all pages: header, navigation, and which page is shown.

import { ActionIcon, AppShell, Burger, Button, NavLink, useComputedColorScheme, useMantineColorScheme, VisuallyHidden } from '@mantine/core';
import { useDisclosure } from '@mantine/hooks';
import { lazy, Suspense, useEffect, useRef } from 'react';
import { Link, Navigate, Route, Routes, useLocation, useNavigate } from 'react-router';

import { Outcomes } from './action';
import { placeOfHash } from './alertmanager/api';
import { useKeptInAddress } from './address';
import { base } from './api';
import { mayRead, type Need, useCaller } from './caller';
import { Chooser, Standpoint } from './clusters/chooser';
import { useChosenClusters } from './clusters/choice';
import { useClusters, useOwnAmongMany } from './clusters/known';
import { Boundary, Empty, Loading, Page } from './parts';
import { chooseZone, useZone, type Zone, zoneName } from './zone';

interface Place {
  path: string;
  title: string;
  page: ReturnType<typeof lazy>;
  /** It is about the querier's own cluster, and empty where there is none. */
  isOfOwn?: boolean;
  /** It is about several clusters. */
  isOfMany?: boolean;
  need?: Need;
}

const SECTIONS: { title: string; places: Place[] }[] = [
  {
    title: 'Explore',
    places: [
      { path: '/query', title: 'Query', page: lazy(() => import('./pages/query')) },
      { path: '/queries', title: 'Query activity', page: lazy(() => import('./pages/queries')) },
      { path: '/cardinality', title: 'Cardinality', page: lazy(() => import('./pages/cardinality')), need: 'all tenants' },
      { path: '/limits', title: 'Series limits', page: lazy(() => import('./pages/limits')), isOfOwn: true },
      { path: '/usage', title: 'Usage', page: lazy(() => import('./pages/usage')) },
      { path: '/clusters', title: 'Clusters', page: lazy(() => import('./pages/clusters')), isOfMany: true, need: 'admin' },
    ],
  },
  {
    title: 'Alerting',
    places: [
      { path: '/alerts', title: 'Alerts', page: lazy(() => import('./pages/alerts')) },
      { path: '/silences', title: 'Silences', page: lazy(() => import('./pages/silences')) },
      { path: '/rules', title: 'Rules', page: lazy(() => import('./pages/rules')) },
    ],
  },
  {
    title: 'Collect',
    places: [
      { path: '/targets', title: 'Targets', page: lazy(() => import('./pages/targets')) },
      { path: '/service-discovery', title: 'Service discovery', page: lazy(() => import('./pages/discovery')) },
      { path: '/ha-pairs', title: 'HA pairs', page: lazy(() => import('./pages/pairs')), isOfOwn: true, need: 'admin' },
    ],
  },
  {
    title: 'Cluster',
    places: [
      { path: '/cluster', title: 'Members and shards', page: lazy(() => import('./pages/cluster')), isOfOwn: true, need: 'admin' },
      { path: '/blocks', title: 'Blocks', page: lazy(() => import('./pages/blocks')), isOfOwn: true, need: 'admin' },
    ],
  },
  {
    title: 'This process',
    places: [
      { path: '/status', title: 'Runtime and build', page: lazy(() => import('./pages/status')), need: 'admin' },
      { path: '/flags', title: 'Flags', page: lazy(() => import('./pages/flags')), need: 'admin' },
      { path: '/config', title: 'Configuration', page: lazy(() => import('./pages/config')), need: 'admin' },
    ],
  },
];

const PLACES = SECTIONS.flatMap((section) => section.places);

// Where most visits begin: loaded while the frame is made.
if (location.pathname.endsWith('/query')) void import('./pages/query');

export function App() {
  const [isOpen, menu] = useDisclosure(false);
  const { pathname, search, hash } = useLocation();
  const navigate = useNavigate();
  // Here, so that every time on the page is written again.
  const zone = useZone();
  const chosen = useChosenClusters();
  useKeptInAddress({ tz: zone === 'utc' ? 'utc' : null, clusters: chosen.join(',') || null });
  const { known } = useClusters();
  const { all, own, areMany } = known;
  // A querier that only reads others has no members, shards or blocks.
  const isOnlyReading = all.length > 0 && own === '';
  const caller = useCaller();
  const isShown = (place: Place) =>
    mayRead(caller, place.need) && !(place.isOfOwn && isOnlyReading) && !(place.isOfMany && !areMany && !isOnlyReading);
  const current = PLACES.find((place) => place.path === pathname);
  const title = current?.title ?? 'Not found';
  const asCluster = new URLSearchParams(search).get('as_cluster');
  const ownAmongMany = useOwnAmongMany();
  const main = useRef<HTMLElement>(null);
  const isFirst = useRef(true);
  useEffect(() => {
    const place = placeOfHash(hash);
    if (place) void navigate(place, { replace: true, state: 'link' });
  }, [hash]);
  useEffect(() => {
    document.title = `${title} · Norn`;
    // After following a link, the keyboard goes on from the new page.
    if (isFirst.current) isFirst.current = false;
    else main.current?.focus();
    menu.close();
  }, [pathname]);
  return (
    <AppShell
      header={{ height: 48 }}
      navbar={{ width: 208, breakpoint: 'sm', collapsed: { mobile: !isOpen } }}
      padding="md"
      transitionDuration={0}
    >
      <AppShell.Header px="md">
        <a className="skip" href="#main" onClick={(event) => (event.preventDefault(), main.current?.focus())}>
          Skip to content
        </a>
        <div className="header">
          <Burger opened={isOpen} onClick={menu.toggle} hiddenFrom="sm" size="sm" aria-label="Navigation" />
          <Link to="/query" className="home">
            <Logo />
            <strong>Norn</strong>
          </Link>
          {own && <span className="label cluster">{own}</span>}
          {caller?.tenants && (
            <span className="label cluster" title={caller.name}>
              tenant {caller.tenants.join(', ')}
            </span>
          )}
          <span style={{ flex: 1 }} />
          {asCluster ? <Standpoint name={asCluster} /> : (all.length > 1 || chosen.length > 0) && <Chooser all={all} />}
          <Button component="a" href={`${base}docs`} variant="default" size="compact-sm" visibleFrom="sm">
            Manual
          </Button>
          <ZoneSwitch zone={zone} />
          <ThemeSwitch />
        </div>
      </AppShell.Header>
      <AppShell.Navbar p="xs" style={{ overflowY: 'auto' }} aria-label="Pages">
        {/* A phone's header has no room for this link. */}
        <NavLink href={`${base}docs`} label="Manual" hiddenFrom="sm" style={{ borderRadius: 6, padding: '5px 12px', flexShrink: 0 }} />
        {SECTIONS.filter((section) => section.places.some(isShown)).map((section) => (
          <div key={section.title} role="group" aria-label={section.title} style={{ marginBottom: 10 }}>
            <div style={{ padding: '2px 12px', fontSize: 12, fontWeight: 600, color: 'var(--mantine-color-dimmed)' }}>
              {section.title}
              {section.title === 'Cluster' && areMany && ` ${own}`}
            </div>
            {section.places.filter(isShown).map((place) => (
              <NavLink
                key={place.path}
                component={Link}
                to={place.path}
                label={place.title}
                active={pathname === place.path}
                variant="filled"
                aria-current={pathname === place.path ? 'page' : undefined}
                style={{ borderRadius: 6, padding: '5px 12px' }}
              />
            ))}
          </div>
        ))}
      </AppShell.Navbar>
      <AppShell.Main id="main" ref={main} tabIndex={-1} style={{ outline: 'none' }}>
        {current?.isOfOwn && ownAmongMany && <p className="aside">This page shows only {ownAmongMany.name}, whichever clusters are chosen.</p>}
        <Outcomes>
          <Boundary key={pathname}>
            <Suspense fallback={<Loading />}>
              <Routes>
                {PLACES.map(({ path, title, page: Shown, isOfOwn }) => (
                  <Route key={path} path={path} element={isOfOwn && isOnlyReading ? <NoOwnCluster title={title} /> : <Shown />} />
                ))}
                <Route path="/" element={<Navigate to="/query" replace />} />
                <Route path="/tsdb-status" element={<Navigate to={{ pathname: '/cardinality', search }} replace />} />
                <Route path="*" element={<p>There is no page here.</p>} />
              </Routes>
            </Suspense>
          </Boundary>
        </Outcomes>
      </AppShell.Main>
    </AppShell>
  );
}

function NoOwnCluster({ title }: { title: string }) {
  return (
    <Page title={title}>
      <Empty title="This querier has no cluster of its own">
        Open this page at a querier of the cluster that you mean. <Link to="/clusters">Clusters</Link>
      </Empty>
    </Page>
  );
}

function Logo() {
  return (
    <svg width="26" height="26" viewBox="0 0 32 32" aria-hidden="true">
      <rect width="32" height="32" rx="7" fill="#3b4cb8" />
      <path d="M9 23V9l14 14V9" fill="none" stroke="#fff" strokeWidth="3.2" strokeLinecap="round" strokeLinejoin="round" />
    </svg>
  );
}

function ZoneSwitch({ zone }: { zone: Zone }) {
  const local = zoneName(new Date(), 'local');
  return (
    <Button variant="default" size="compact-sm" onClick={() => chooseZone(zone === 'utc' ? 'local' : 'utc')} title="Times in UTC or in this browser's zone">
      {zone === 'utc' ? 'UTC' : local === 'UTC' ? 'Local: UTC' : local}
      <VisuallyHidden> times; change to {zone === 'utc' ? `local time, ${local}` : 'UTC'}</VisuallyHidden>
    </Button>
  );
}

function ThemeSwitch() {
  const { setColorScheme } = useMantineColorScheme();
  const isDark = useComputedColorScheme('light') === 'dark';
  const label = isDark ? 'Light colours' : 'Dark colours';
  return (
    <ActionIcon variant="default" size="lg" onClick={() => setColorScheme(isDark ? 'light' : 'dark')} aria-label={label} title={label}>
      <svg width="16" height="16" viewBox="0 0 16 16" aria-hidden="true">
        <circle cx="8" cy="8" r="6.2" fill="none" stroke="currentColor" strokeWidth="1.5" />
        <path d="M8 1.8a6.2 6.2 0 0 1 0 12.4z" fill="currentColor" />
      </svg>
    </ActionIcon>
  );
}
