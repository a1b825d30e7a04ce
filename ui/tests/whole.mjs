// What is shown is current and whole, or says that it is not. Needs the Norn of everyday.mjs.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import { playOnBothDevices } from './browser.mjs';
import { api, config, HOUR_MS, open, openQuery, push, range, reload, rowsOf } from './everyday.mjs';

const lines = (page) => page.getByRole('group', { name: 'Lines' }).getByRole('button');
const withLabel = (expr, name, value) => `label_replace(${expr}, "${name}", "${value}", "", "")`;

async function saveCsv(page, expr) {
  await openQuery(page, { expr });
  const saved = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Save as CSV' }).click();
  return readFileSync(await (await saved).path(), 'utf8');
}

await push('ones', range(80).map((at) => [{ at: String(at) }, 1]));
await push('many', range(10_001).map((at) => [{ at: String(at) }, 1]));
await push('disk_free_bytes', [[{}, 2e12, 240_000], [{}, 2e12 - 72e6]]);
await push('wide', range(40).map((at) => [{ ...Object.fromEntries(range(32).map((label) => [`a${label}`, 'x'])), uid: String(at), ...(at < 5 && { few: 'x' }) }, 1]));
const dataPoints = [{ timeUnixNano: `${Date.now()}000000`, count: 3, sum: 5, scale: 0, positive: { offset: 0, bucketCounts: [2, 1] } }];
await api('v1/otlp/v1/metrics', { resourceMetrics: [{ scopeMetrics: [{ metrics: [{ name: 'waits', exponentialHistogram: { aggregationTemporality: 2, dataPoints } }] }] }] });

await playOnBothDevices({
  async 'run a query while offline'(page) {
    await openQuery(page, { expr: 'vector(2)' });
    await rowsOf(page, 'Result').waitFor();
    await page.locator('.cm-content').fill('vector(2) * 1000');
    await page.context().setOffline(true);
    await page.getByRole('button', { name: 'Run' }).click();
    await page.getByRole('alert').getByText('The server does not answer').waitFor();
    await page.getByText('Below is the last result, of vector(2) at').waitFor();
    await page.context().setOffline(false);
  },

  async 'see the newest sample in a long graph, and in a table again'(page, _, device) {
    await push('risen', [[{ device }, 1, 6 * HOUR_MS], [{ device }, 1000]]);
    await openQuery(page, { expr: `risen{device="${device}"}`, tab: 'graph', range_input: '4w' });
    assert.equal(await lines(page).locator('.value').innerText(), '1000');
    await page.getByRole('tab', { name: 'Table' }).click();
    await rowsOf(page, 'Result').getByText('1000', { exact: true }).waitFor();
    await page.getByRole('tab', { name: 'Graph' }).click();
    await lines(page).waitFor();
    await push('risen', [[{ device }, 7]]);
    await page.getByRole('tab', { name: 'Table' }).click();
    await rowsOf(page, 'Result').getByText('7', { exact: true }).waitFor();
  },

  async 'stack more lines than are drawn'(page, look) {
    await openQuery(page, { expr: 'last_over_time(ones[1h])', tab: 'graph', display_mode: 'stacked' });
    await page.getByRole('application').press('End');
    await page.locator('.tooltip').filter({ hasText: /^\s*30the sum of 30 other lines/ }).waitFor();
    await look('stack');
  },

  async 'read values that are large, close together, or no numbers'(page, look) {
    await openQuery(page, { expr: 'last_over_time(disk_free_bytes[1h])', tab: 'graph' });
    assert.equal(await lines(page).locator('.value').innerText(), '1.8189239 TiB');
    await look('digits');
    await openQuery(page, { expr: 'vector(NaN)', tab: 'graph', range_input: '3m', step_input: '300' });
    await page.getByText(/values are NaN or infinite, and not drawn/).waitFor();
    await page.getByText('A resolution of 5m gives too few points in this range, so 1s is used.').waitFor();
    await openQuery(page, { expr: ['3', 'NaN', '+Inf', '7', 'NaN', '-2'].map((value, at) => withLabel(`vector(${value})`, 'at', at)).join(' or ') });
    await page.getByRole('button', { name: 'Value' }).click();
    await page.locator('[aria-sort=descending]').waitFor({ state: 'attached' });
    assert.deepEqual(await rowsOf(page, 'Result').locator('.num').allInnerTexts(), ['+Inf', '7', '3', '-2', 'NaN', 'NaN']);
  },

  async 'export all that is shown'(page) {
    assert.match(await saveCsv(page, 'last_over_time(waits[1h])'), /"\{count:3, sum:5, \(1, 2\]:2, \(2, 4\]:1\}"\n$/);
    assert.match(await saveCsv(page, withLabel('vector(1)', 'value', 'a')), /^time,label_value,value\n.*Z,a,1\n$/);
    assert.match(await saveCsv(page, '6 * 7'), /^time,value\n.*Z,42\n$/);
    assert.match(await saveCsv(page, 'last_over_time(many[1h])'), /^time,.*,value,warnings\n.*,1,.*truncated/);
  },

  async 'count all labels of a metric, and all targets of a job'(page) {
    await open(page, 'cardinality', { metric: 'wide', since: 'none' });
    await rowsOf(page, 'Labels of wide').first().filter({ hasText: /^uid\s*40/ }).waitFor();
    await rowsOf(page, 'Labels of wide').filter({ hasText: /^few\s*1\D/ }).waitFor();
    await open(page, 'targets', { health: 'up' });
    await page.getByText('1 of 2 up').waitFor();
  },

  async 'search all dropped targets'(page) {
    const targets = range(1500).map((at) => `pod-${at}:80`);
    assert.ok(await reload(`${config}  - { job_name: pods, static_configs: [{ targets: ${JSON.stringify(targets)} }], relabel_configs: [{ action: drop }] }\n`));
    await open(page, 'service-discovery');
    await page.getByText(/^50\d more dropped are not loaded/).waitFor();
    const { promise: mayAnswer, resolve: answer } = Promise.withResolvers();
    await page.route(/\/api\/v1\/targets$/, (route) => mayAnswer.then(() => route.continue()));
    await page.getByLabel('Filter').fill('pod-');
    await page.getByText('more dropped are not loaded').waitFor({ state: 'detached' });
    answer();
    await page.getByText('1,500 dropped; 1,500 shown').waitFor();
    assert.ok(await reload(config));
  },

  async 'get no proposal of the very name that was typed'(_, __, device) {
    await push(`born_on_${device}`, [[{}, 1]]);
    const { data } = await api(`v1/query_hints?query=born_on_${device}&time=${Date.now() / 1000 - 60}`);
    assert.deepEqual(data, []);
  },
});
