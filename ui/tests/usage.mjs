// Finds the team that has grown and its metric, and checks a cut. Needs the Norn of `tests/end_to_end/dropped_series.rs`.
//
//   NORN_URL=http://127.0.0.1:9090 npm run usage [-- /tmp/pictures]

import assert from 'node:assert/strict';

import { norn, play } from './browser.mjs';

const rowsOf = (page, name) => page.getByRole('group', { name, exact: true }).locator('tbody tr');

await play({
  async 'find what has grown, and check a cut'(page, look) {
    await page.goto(`${norn}/usage?range=15m`);
    await page.getByRole('group', { name: 'Teams', exact: true }).getByRole('button', { name: 'pay' }).click();
    await rowsOf(page, 'Metrics of pay').first().waitFor();
    assert.match((await rowsOf(page, 'Teams').allInnerTexts()).join('\n'), /^pay\s+200\s+\+[12]00/m);
    assert.match((await rowsOf(page, 'Metrics of pay').allInnerTexts()).join('\n'), /^refunds\s+100\s+\+100/m);
    const selectors = page.getByLabel('Selectors, one on each line');
    assert.match(await selectors.inputValue(), /^refunds$/m);
    await selectors.fill('refunds\nqueue_depth');
    await page.getByRole('button', { name: 'Check', exact: true }).click();
    await page.getByText('alerting rule QueueFull').waitFor();
    assert.match(await rowsOf(page, 'Savings by team').first().innerText(), /^pay\s+100\s/);
    await look('usage');

    await page.getByRole('link', { name: 'refunds' }).first().click();
    const graph = page.waitForResponse(/query_range/);
    await page.getByRole('link', { name: 'Its series over a day' }).click();
    await graph;
    const report = await (await fetch(`${norn}/api/v1/status/usage`)).json();
    assert.equal(report.data.metrics.find(({ name }) => name === 'refunds').state, 'unread');
  },
});
