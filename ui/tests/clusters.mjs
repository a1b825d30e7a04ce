// Uses the page of a querier over the clusters eu, us and asia, by mouse on a desk and by keyboard on a phone. Each has the series
// served_total.
//
//   NORN_URL=http://127.0.0.1:9090 PLAYED='all answer' npm run clusters [-- /tmp/pictures]
//
// PLAYED says how they fare: 'all answer', or 'one is away, one is slow': us does not answer then, and asia is far away.
// CLUSTER_URLS lists the three clusters' own addresses; an incident is pushed to them.

import assert from 'node:assert/strict';

import { launch, norn, seriousFaults } from './browser.mjs';
import { clickAt, graphPath, pushShop, timesNow } from './incident.mjs';

const pictures = process.argv[2];
/** More presses of Tab than any page has places to stop at. */
const TABS_MAX = 150;
const query = (expr, tab = 'table') => `query?${new URLSearchParams({ 'g0.expr': expr, 'g0.tab': tab, 'g0.range_input': '5m' })}`;
const rows = (page, table) => page.getByRole('group', { name: table }).locator('tbody tr');
const row = (page, table, name) => rows(page, table).filter({ has: page.getByText(name, { exact: true }) });
const open = (page, path) => page.goto(new URL(path, norn).href);

const times = timesNow();
for (const [at, url] of (process.env.CLUSTER_URLS?.split(',') ?? []).entries()) await pushShop(url, times, at === 1 ? 'n2' : null, at + 1);

const PLAYS = {
  'all answer': {
    async 'find the cause of a spike in one cluster, though all have such a node'(page) {
      await open(page, graphPath(times, 'sum(rate(shop_requests_total[1m]))'));
      await clickAt(page, times, times.lastBad);
      await page.getByRole('listitem').filter({ hasText: /cluster="us"\s*node="n2"\s+6 of 72 series/ }).waitFor();
    },

    async 'see which clusters there are'(page) {
      await open(page, 'clusters');
      for (const name of ['eu', 'us', 'asia']) await row(page, 'Clusters', name).filter({ hasText: 'answers' }).filter({ hasText: `cluster="${name}"` }).waitFor();
    },

    async 'choose one for all pages, and hand on the link'(page, press) {
      await open(page, query('served_total'));
      await rows(page, 'Result').nth(14).waitFor();
      await press(page.getByRole('button', { name: /All clusters/ }));
      await press(page.getByRole('checkbox', { name: 'eu' }), 'Space');
      await rows(page, 'Result').nth(5).waitFor({ state: 'detached' });
      await page.waitForURL((url) => url.searchParams.get('clusters') === 'eu');
      assert.equal(await rows(page, 'Result').filter({ hasText: 'cluster="eu"' }).count(), 5);
      await page.keyboard.press('Escape');
      // Another page is about the same cluster, and so is the page of whoever follows its link.
      await press(page.getByRole('link', { name: 'Norn' }));
      await page.waitForURL((url) => url.searchParams.get('clusters') === 'eu' && !url.searchParams.has('g0.expr'));
      const asked = page.waitForRequest(/api\/v1\/targets\?.*clusters=eu/);
      await open(page, 'targets?clusters=eu');
      await asked;
      await press(page.getByRole('button', { name: 'eu' }));
      await press(page.getByRole('button', { name: 'Ask all' }));
      await page.waitForURL((url) => !url.searchParams.has('clusters'));
    },

    async 'see who was asked, and why another one was not'(page, press) {
      await open(page, query('sum by (pod) (served_total{cluster!="asia"})'));
      await press(page.getByText(/^Answered by eu, us .* asia was not needed$/));
      await row(page, 'Clusters of the query', 'asia').filter({ hasText: 'the query excludes cluster="asia"' }).waitFor();
      await row(page, 'Clusters of the query', 'eu').filter({ hasText: 'Evaluated all of the query' }).waitFor();
    },
  },

  'one is away, one is slow': {
    async 'see who is away, and who is slow'(page) {
      await open(page, 'clusters');
      await page.getByRole('alert').filter({ hasText: 'us does not answer' }).waitFor();
      await row(page, 'Clusters', 'us').filter({ hasText: 'does not answer' }).waitFor();
      await row(page, 'Clusters', 'asia').filter({ hasText: 'slow' }).waitFor();
      await row(page, 'Clusters', 'eu').filter({ hasText: 'answers' }).waitFor();
    },

    async 'see the graph of the others'(page, press) {
      await open(page, query('sum by (cluster) (served_total)', 'graph'));
      await page.getByRole('note').filter({ hasText: 'cluster "us": it cannot be reached' }).waitFor();
      await page.locator('.u-over').waitFor();
      await press(page.getByText(/^Answered by eu, asia .* us is missing$/));
      await row(page, 'Clusters of the query', 'us').filter({ hasText: 'it cannot be reached' }).waitFor();
    },

    async 'see what fired in the others'(page) {
      await open(page, 'alerts?history=1d');
      await page.getByRole('group', { name: 'History of all alerts' }).getByRole('note').filter({ hasText: 'cluster "us"' }).waitFor();
      await page.getByText('No firing was found, but this answer is incomplete.').waitFor();
    },

    async 'leave out the one that is away'(page, press) {
      await open(page, query('count(served_total)'));
      await press(page.getByRole('button', { name: /All clusters 1 away/ }));
      for (const name of ['eu', 'asia']) await press(page.getByRole('checkbox', { name }), 'Space');
      await page.getByText(/^Answered by eu, asia/).waitFor();
      await page.getByRole('note').waitFor({ state: 'detached' });
      await rows(page, 'Result').filter({ hasText: '10' }).waitFor();
    },
  },
};

/** Presses something with the mouse, or goes there with Tab alone and uses a key. */
function presser(page, hasMouse) {
  return async (locator, key = 'Enter') => {
    await locator.waitFor();
    if (hasMouse) return locator.click();
    for (let tabs = 0; tabs < TABS_MAX; tabs += 1) {
      if (await locator.evaluate((element) => element === document.activeElement)) return page.keyboard.press(key);
      await page.keyboard.press('Tab');
    }
    assert.fail(`Tab does not lead to ${locator}`);
  };
}

const ROUNDS = [
  { width: 1440, colorScheme: 'light', hasMouse: true },
  { width: 400, colorScheme: 'dark', hasMouse: false },
];
const browser = await launch();
for (const { width, colorScheme, hasMouse } of ROUNDS) {
  const context = await browser.newContext({ colorScheme, viewport: { width, height: 860 } });
  context.setDefaultTimeout(120_000);
  for (const [task, play] of Object.entries(PLAYS[process.env.PLAYED ?? 'all answer'])) {
    const began = performance.now();
    const page = await context.newPage();
    page.on('pageerror', (error) => assert.fail(error));
    await play(page, presser(page, hasMouse));
    if (pictures) await page.screenshot({ path: `${pictures}/${task.replace(/\W+/g, '-')}-${width}-${colorScheme}.png`, fullPage: true });
    const wider = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
    assert.ok(wider <= 0, `${task}, ${width}: the page is ${wider} px wider than its window`);
    assert.deepEqual(await seriousFaults(page), [], `${task}, ${width} ${colorScheme}`);
    console.log(`${width} ${colorScheme}: ${task}: ${((performance.now() - began) / 1000).toFixed(1)} s`);
    await page.close();
  }
  await context.close();
}
await browser.close();
