// Works with the alerts of two clusters on the page of eu, which reads us. Both scrape themselves, and have the alert Errors, whose
// rule divides by a recorded series. In us, the alert Quiet misspells its metric.
//
//   NORN_URL=http://127.0.0.1:9090 npm run fleet [-- /tmp/pictures]

import assert from 'node:assert/strict';

import { norn, play } from './browser.mjs';

const rows = (page) => page.getByRole('group', { name: 'Alerts of Errors' }).locator('tbody tr');
const row = (page, cluster) => rows(page).filter({ hasText: `cluster="${cluster}"` });
const states = async (origin) => (await (await fetch(`${origin}/api/v2/alerts?filter=alertname%3DErrors`)).json()).map(({ status }) => status.state);

await play({
  async 'see one rule of both clusters, and filter by either'(page, look) {
    await page.goto(`${norn}/alerts`);
    await page.getByRole('button', { name: /Errors.*2 firing in eu, us/ }).waitFor();
    await row(page, 'us').filter({ hasText: 'delivery unknown' }).waitFor();
    await page.getByText('Undelivered in eu').waitFor();
    await look('fleet-alerts');
    await page.getByLabel('Filter').fill('cluster="eu"');
    await row(page, 'us').waitFor({ state: 'detached' });
    await row(page, 'eu').getByRole('link', { name: 'Silence', exact: true }).waitFor();
    await page.goto(`${norn}/alerts?clusters=us`);
    await row(page, 'us').waitFor();
    assert.equal(await row(page, 'eu').count(), 0);
    assert.equal(await page.getByText(/^Undelivered/).count(), 0);
  },

  async 'see on a phone what the rule of the other cluster saw'(page) {
    await page.setViewportSize({ width: 390, height: 664 });
    await page.goto(`${norn}/alerts`);
    await row(page, 'us').getByRole('link', { name: 'us', exact: true }).click();
    await page.getByRole('button', { name: 'As us sees it' }).waitFor();
    await page.getByRole('tab', { name: 'Table' }).click();
    await page.getByText('0.25', { exact: true }).waitFor();
    await page.getByRole('button', { name: 'As us sees it' }).click();
    await page.getByRole('note').filter({ hasText: 'lacks external labels' }).waitFor();
    await page.goto(`${norn}/query?g0.expr=vector(1)&g0.tab=graph`);
    const { y, height } = await page.locator('.u-over').boundingBox();
    assert.ok(y + height <= 664, `the graph is from ${y} to ${y + height}`);
  },

  async 'find the cluster in which a rule is blind'(page, look) {
    await page.goto(`${norn}/rules`);
    const rules = page.getByRole('group', { name: 'Rules of g' }).locator('tbody tr');
    await rules.filter({ hasText: 'Errors' }).getByText('ok in 2 of 2 clusters').waitFor();
    await rules.first().getByText('blind in 1 of 2 clusters').waitFor();
    await look('fleet-rules');
    await page.getByLabel('Health').selectOption('blind');
    await rules.filter({ hasText: 'Errors' }).waitFor({ state: 'detached' });
    await rules.filter({ hasText: 'blind in 1 of 2 clusters' }).getByRole('link', { name: 'us', exact: true }).click();
    await page.getByText('g in us', { exact: true }).waitFor();
    await rules.getByText('The metric upp has no series.').waitFor();
  },

  async 'keep the chosen cluster in the history'(page) {
    const lines = page.getByRole('group', { name: 'History of Errors' }).locator('.history-line');
    await page.goto(`${norn}/rules?cluster=us&filter=alertname%3DErrors`);
    await page.getByRole('link', { name: 'History' }).click();
    await lines.filter({ hasText: 'cluster="us"' }).waitFor();
    assert.equal(await lines.count(), 1);
    await page.getByRole('combobox', { name: 'Cluster' }).selectOption('all');
    await lines.filter({ hasText: 'cluster="eu"' }).waitFor();
    await page.goto(`${norn}/alerts?cluster=eu`);
    await page.getByRole('link', { name: 'What fired before', exact: true }).click();
    await page.getByRole('link', { name: 'Errors' }).click();
    await lines.filter({ hasText: 'cluster="eu"' }).waitFor();
    assert.equal(await lines.count(), 1);
  },

  async 'find the own targets by their cluster'(page) {
    await page.goto(`${norn}/targets?${new URLSearchParams({ search: 'cluster="eu"' })}`);
    await page.getByText(/^1 shown/).waitFor();
  },

  async 'silence an alert of the other cluster there'(page) {
    await page.goto(`${norn}/alerts`);
    const opened = page.context().waitForEvent('page');
    await row(page, 'us').getByRole('link', { name: 'Go to us to silence' }).click();
    const there = await opened;
    await there.getByLabel('Your name').fill('ops');
    await there.getByLabel('Comment').fill('known');
    await there.getByLabel('Comment').press('Enter');
    await there.getByRole('group', { name: 'Active and pending silences' }).waitFor();
    assert.deepEqual(await states(new URL(there.url()).origin), ['suppressed']);
    assert.deepEqual(await states(norn), ['active']);
  },
});
