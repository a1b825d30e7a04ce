// Pushes an incident to an empty Norn, and works through it on the query page: causes, heatmaps, several queries, joins, a notebook.
//
//   NORN_URL=http://127.0.0.1:9090 npm run graphs [-- /tmp/pictures [a part of a step's name]]

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import { norn, play } from './browser.mjs';
import { clickAt, graphPath, pushShop, STEP_S, timesNow, written } from './incident.mjs';

const REQUESTS = 'sum(rate(shop_requests_total[1m]))';
const MEMORY = 'sum(shop_memory_bytes)';
const times = timesNow();
await pushShop(norn, times, 'n2');

const open = (page, expr, more) => page.goto(`${norn}/${graphPath(times, expr, more)}`);
const openNow = (page, panel) => page.goto(`${norn}/query?${new URLSearchParams(Object.entries(panel).map(([name, value]) => [`g0.${name}`, value]))}`);
const causes = (page) => page.getByRole('list', { name: 'Likely causes' }).getByRole('listitem');
const lines = (page) => page.getByRole('group', { name: 'Lines' }).getByRole('button');
const parameter = (page, name, value) => page.waitForURL((url) => url.searchParams.get(name) === value);

await play({
  async 'keep the text of labels harmless in a legend and in CSV'(page, look) {
    const expr = 'label_replace(label_replace(vector(-1), "agent", "=1+1", "", ""), "b", "x\\u202ey", "", "")';
    await openNow(page, { expr, tab: 'graph' });
    await lines(page).filter({ hasText: 'b="x\\u202ey"' }).waitFor();
    await look('controls');
    await openNow(page, { expr, tab: 'table' });
    const saved = page.waitForEvent('download');
    await page.getByRole('button', { name: 'Save as CSV' }).click();
    assert.match(readFileSync(await (await saved).path(), 'utf8'), /Z,'=1\+1,x.y,-1\n$/);
  },

  async 'find the cause wherever in the spike the click lands'(page, look) {
    await open(page, REQUESTS);
    const compared = new Set();
    for (const seconds of [times.firstBad, times.lastBad + 2 * STEP_S, times.firstBad + 7 * STEP_S]) {
      await clickAt(page, times, seconds);
      await causes(page).first().filter({ hasText: /node="n2"\s+6 of 24 series/ }).waitFor();
      compared.add(await page.getByRole('group', { name: 'Compared times' }).innerText());
      if (seconds === times.firstBad) await look('cause');
      const answer = await page.getByRole('group', { name: 'Compared times' }).boundingBox();
      assert.ok(answer.y + answer.height < 900, 'the answer is on the first screen');
      await page.getByRole('button', { name: 'Close' }).click();
      await causes(page).waitFor({ state: 'detached' });
    }
    assert.equal(compared.size, 1);
    const [before, after] = [...[...compared][0].matchAll(/: (\S+ \S+) UTC/g)].map(([, time]) => Date.parse(`${time}Z`) / 1000);
    assert.ok(before < times.firstBad && before >= times.firstBad - 6 * STEP_S && after > times.firstBad && after <= times.lastBad, [...compared][0]);
    await page.goBack();
    await page.getByText('Series that changed the most').click();
    await page.getByRole('group', { name: 'Series that changed the most' }).locator('tbody tr').first().filter({ hasText: 'node="n2"' }).waitFor();
    await causes(page).first().getByRole('button').click();
    await parameter(page, 'g0.expr', 'rate(shop_requests_total{node="n2"}[1m])');
  },

  async 'name nothing for noise'(page, look) {
    await open(page, MEMORY);
    await clickAt(page, times, times.start + 2 * STEP_S);
    await page.getByRole('heading', { name: 'The line begins between these times' }).waitFor();
    await clickAt(page, times, times.lastBad);
    await page.getByRole('heading', { name: /^No spike at/ }).waitFor();
    await look('noise');
    await page.getByLabel('Compare', { exact: true }).selectOption('5m');
    await page.getByRole('heading', { name: 'Cause not known' }).waitFor();
    await page.getByText(`Before: ${written(times.lastBad - 300)}`).waitFor();
  },

  async 'find the cause of a quantile'(page) {
    for (const histogram of ['sum(rate(shop_latency_seconds[1m]))', 'sum by (le) (rate(shop_wait_seconds_bucket[1m]))']) {
      await open(page, `histogram_quantile(0.99, ${histogram})`);
      await lines(page).filter({ hasText: /\d ms$/ }).waitFor();
      await clickAt(page, times, times.lastBad);
      await causes(page).first().filter({ hasText: 'node="n2"' }).waitFor();
    }
  },

  async 'read heatmaps'(page, look) {
    const cells = [];
    for (const [kind, expr] of [['native', 'sum(rate(shop_latency_seconds[1m]))'], ['classic', 'rate(shop_wait_seconds_bucket[1m])']]) {
      await open(page, expr);
      if (kind === 'classic') await page.getByRole('button', { name: 'Show the heatmap' }).click();
      await page.getByRole('application', { name: /^Heatmap of/ }).focus();
      // From the last step back to the top of the spike, and up to the sixth bucket.
      for (const key of ['End', 'Shift+ArrowLeft', 'Shift+ArrowLeft', ...Array.from({ length: 5 }, () => 'ArrowUp')]) await page.keyboard.press(key);
      cells.push(await page.locator('.tooltip').filter({ hasText: '500 ms to 1 s' }).locator('strong').innerText());
      await page.keyboard.press('Enter');
      await causes(page).first().filter({ hasText: 'node="n2"' }).waitFor();
      await look(`heatmap-${kind}`);
    }
    assert.ok(Number(cells[0]) > 100 && cells[0] === cells[1], `both kinds hold the same observations: ${cells}`);
    await open(page, 'sum(rate(shop_latency_seconds[1m]))', { tab: 'table' });
    await page.getByText(/^count \d/).click();
    await page.locator('.buckets').getByText('(0.0625, 0.125]').waitFor();
    await look('buckets');
  },

  async 'draw two queries with their units'(page, look) {
    await open(page, MEMORY);
    await page.getByRole('button', { name: 'Add query' }).click();
    await page.locator('.cm-content').nth(1).fill(REQUESTS);
    await page.keyboard.press('Enter');
    await parameter(page, 'g0.expr2', REQUESTS);
    await lines(page).filter({ hasText: /^A: .*\d GiB$/ }).waitFor();
    await lines(page).filter({ hasText: /^B: .*\d\/s$/ }).waitFor();
    // Inside the spike of B, and far below its line.
    await clickAt(page, times, times.lastBad, 0.9);
    await page.getByRole('group', { name: 'Compared times' }).filter({ hasText: 'query B' }).waitFor();
    await page.reload();
    await causes(page).first().filter({ hasText: 'node="n2"' }).waitFor();
    await look('two-queries');
    await page.getByLabel('Unit').selectOption('seconds');
    await lines(page).filter({ hasText: /^B: .*\d min$/ }).waitFor();
    await page.getByRole('button', { name: 'Remove query B' }).click();
    await lines(page).nth(1).waitFor({ state: 'detached' });
  },

  async 'ask for long graphs at the borders of slots'(page) {
    for (const [range, stepS] of Object.entries({ '1h': 15, '2d': 692, '1w': 45 * 60, '8w': 6 * 3600, '1y': 36 * 3600 })) {
      const asked = page.waitForRequest(/query_range/);
      await openNow(page, { expr: MEMORY, tab: 'graph', range_input: range });
      const { start, end, step } = (await asked).postDataJSON();
      assert.deepEqual([Number(step), start % stepS, end % stepS], [stepS, 0, 0], range);
    }
  },

  async 'refresh by itself, and keep the resolution when the range changes'(page) {
    await page.clock.install();
    await openNow(page, { expr: MEMORY, tab: 'graph', step_input: '30' });
    await page.getByLabel('Auto-refresh').selectOption('5m');
    await parameter(page, 'g0.refresh', '5m');
    await page.getByRole('button', { name: 'Shorter range' }).click();
    await parameter(page, 'g0.range_input', '30m');
    assert.equal(await page.getByLabel('Resolution').inputValue(), '30s');
    await page.getByRole('status').filter({ hasText: 'resolution 30s' }).waitFor();
    const before = await page.getByRole('application').getAttribute('aria-label');
    const hasMoved = async () => (await page.getByRole('application').getAttribute('aria-label')) !== before;
    while (!(await hasMoved())) await Promise.all([page.waitForResponse(/query_range/), page.clock.fastForward('05:01')]);
    await page.clock.setSystemTime(Date.now());
  },

  async 'learn why a join is empty'(page, look) {
    const join = 'shop_memory_bytes / sum by (node) (shop_memory_bytes)';
    await open(page, join, { tab: 'table' });
    await page.getByText('No match: only the left side has app, pod, service.').waitFor();
    await look('no-match');
    await page.getByRole('tab', { name: 'Explain' }).click();
    const matching = page.getByRole('region', { name: 'Vector matching' });
    await matching.getByText('only the left side has app, pod, service').waitFor();
    await look('explain-join');
    await matching.getByRole('button', { name: /on \(node\) group_left/ }).click();
    await matching.getByText('matched: left 24 of 24, right 4 of 4').waitFor();
    await open(page, 'shop_memory_bytes / on (node) shop_memory_bytes', { tab: 'explain' });
    await matching.getByText('they differ in pod, service').waitFor();
    await open(page, 'shop_memory_byte', { tab: 'table' });
    await page.getByText('Did you mean shop_memory_bytes?').waitFor();
  },

  async 'save a notebook with the result that is shown'(page, look) {
    await openNow(page, { expr: 'vector(time())' });
    const shown = await page.locator('tbody td').last().innerText();
    await page.getByRole('button', { name: 'Add text' }).click();
    await page.getByLabel('Text, as Markdown').fill('Checked:\n- disks\n- network\n\n1. drain\n2. reboot');
    // Held until the text is stored, as a hand holds a button: the click must still arrive.
    await page.getByRole('button', { name: 'Add panel' }).hover();
    await page.mouse.down();
    await page.waitForURL(/g1\.text=Checked/);
    await page.mouse.up();
    await parameter(page, 'g2.expr', '');
    await page.locator('.prose ol').waitFor();
    assert.deepEqual(await page.locator('.prose li').allInnerTexts(), ['disks', 'network', 'drain', 'reboot']);
    await look('notebook');
    const [saved] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Save notebook' }).click()]);
    const buffer = readFileSync(await saved.path());
    await page.goto(`${norn}/query`);
    await page.getByLabel("A notebook's file").setInputFiles({ name: 'notebook.md', mimeType: 'text/markdown', buffer });
    assert.equal(await page.locator('tbody td').last().innerText(), shown);
  },

  async 'mark only real errors on a busy machine'(page) {
    // Every look at the clock takes 2 ms, and the browser is never idle: the parser runs out of time as it does under load.
    await page.addInitScript(() => {
      const now = Date.now.bind(Date);
      let lost = 0;
      Date.now = () => now() + (lost += 2);
      window.requestIdleCallback = () => 0;
    });
    const valid = 'sum by (handler) (rate(prometheus_http_requests_total[1m]))';
    await page.goto(`${norn}/query?${new URLSearchParams({ 'g0.expr': valid, 'g1.expr': `${valid} + rate(up)` })}`);
    await page.locator('.cm-content').nth(1).locator('.cm-lintRange-error').first().waitFor();
    assert.deepEqual(await page.locator('.cm-lintRange-error, .cm-lintPoint').allInnerTexts(), ['up']);
  },

  async 'find all about cardinality on one page, also by the old address'(page, look) {
    await page.goto(`${norn}/tsdb-status`);
    await page.waitForURL(/\/cardinality$/);
    await page.getByText('Oldest sample').waitFor();
    await page.getByRole('region', { name: 'Labels by memory of their values' }).getByText('pod', { exact: true }).waitFor();
    await look('cardinality');
  },
});
