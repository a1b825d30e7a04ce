// Raises 5,000 alerts, of which one cannot be delivered, beside a rule that fails; and finds both. Needs a Norn that runs with the
// files in storm/, where CLOSED_PORT stands for a port on which nothing listens.
//
//   NORN_URL=http://127.0.0.1:9090 npm run storm [-- /tmp/pictures [a part of a step's name]]

import assert from 'node:assert/strict';

import { norn, play } from './browser.mjs';

const range = (length) => Array.from({ length }, (_, at) => at);

async function post(path, body) {
  const response = await fetch(`${norn}/${path}`, { method: 'POST', body: JSON.stringify(body), headers: { 'Content-Type': 'application/json' } });
  assert.ok(response.ok, await response.text());
}

// 2,000 alerts of one rule, 2,999 from another program in 100 groups, and WriteFailing.
const now = `${Date.now()}000000`;
const dataPoints = range(2000).map((at) => ({ attributes: [{ key: 'instance', value: { stringValue: `host-${at}` } }], timeUnixNano: now, asDouble: 1 }));
await post('api/v1/otlp/v1/metrics', { resourceMetrics: [{ scopeMetrics: [{ metrics: [{ name: 'disk_filling', gauge: { dataPoints } }] }] }] });
const endsAt = new Date(Date.now() + 3_600_000).toISOString();
const posted = range(2999).map((at) => ({ endsAt, labels: { alertname: `Batch${at % 100}`, severity: at % 100 === 99 ? 'critical' : 'info', task: `t${at}` } }));
await post('api/v2/alerts', posted);

const groups = (page) => page.locator('.alert-group');
const found = (page, text) => page.getByRole('status').filter({ hasText: text }).waitFor();
// Norn's own alarms join after a minute, so they are filtered out.
const OWN = 'alertname!~"Norn.*"';

await play({
  async 'see the undelivered and the severe first'(page, look) {
    await page.goto(`${norn}/alerts?${new URLSearchParams({ filter: OWN, state: 'firing' })}`);
    await found(page, /^5,000 of [\d,]+ alerts in 102 groups$/);
    await groups(page).first().filter({ hasText: 'WriteFailing' }).filter({ hasText: '1 undelivered' }).getByText('failed', { exact: true }).waitFor();
    await page.getByText('1 alerting rule is failing').waitFor();
    assert.deepEqual((await groups(page).locator('.name').allInnerTexts()).slice(0, 4), ['WriteFailing', 'Batch99', 'DiskFilling', 'Batch0']);
    assert.match(await page.getByRole('region', { name: 'Totals' }).innerText(), /Firing\s+5,00\d\s+Pending\s+1\s+Undelivered\s+1\s.*1 page.*2,000 warning.*2,970 info/s);
    assert.equal(await page.locator('tbody tr').count(), 1, 'all other groups are folded');
    await look('alerts');
    const disks = page.getByRole('region', { name: 'DiskFilling' });
    await disks.getByRole('button', { name: /2,000 firing, group shop/ }).click();
    await disks.getByText('10 of 2,000 rows.').waitFor();
    await page.getByRole('button', { name: 'Show more groups' }).click();
    await groups(page).nth(101).waitFor();
  },

  async 'keep the filters in the address'(page, look) {
    await page.goto(`${norn}/alerts?receiver=nobody`);
    const filter = 'severity="warning", instance=~"host-1?7"';
    await page.getByLabel('Filter').fill(filter.slice(0, -4));
    await page.keyboard.type(filter.slice(-4));
    await page.getByRole('button', { name: /Only receiver/ }).click();
    await page.waitForURL((url) => url.searchParams.get('filter') === filter && !url.searchParams.has('receiver'));
    await page.reload();
    await found(page, /^2 of [\d,]+ alerts in 1 group$/);
    assert.equal(await page.getByLabel('Filter').inputValue(), filter);
    await look('alerts-filtered');
    await page.getByRole('link', { name: 'Undelivered alerts' }).click();
    await groups(page).filter({ hasText: 'WriteFailing' }).waitFor();
    assert.equal(await page.getByLabel('Filter').inputValue(), '');
    // The link in a notification.
    await page.goto(`${norn}/alerts#/alerts?receiver=pager`);
    await page.getByRole('button', { name: /Only receiver pager/ }).waitFor();
    await found(page, /^1 of [\d,]+ alerts in 1 group$/);
  },

  async 'be told of the failed notification on every page about alerting'(page, look) {
    for (const path of ['alerts', 'silences', 'rules']) {
      await page.goto(`${norn}/${path}`);
      await page.getByRole('alert').filter({ hasText: '1 notification failed' }).filter({ hasText: 'Receiver pager' }).waitFor();
      if (path === 'silences') await look(path);
    }
    await page.getByText('1 of 4 rules is failing.').waitFor();
    const broken = await page.locator('tbody tr').first().innerText();
    assert.ok(/^Broken.*failing\s+unknown/s.test(broken) && !broken.includes('inactive'), broken);
    await look('rules');
    await page.getByLabel('Health').selectOption('failing');
    await page.waitForURL(/health=err/);
    await page.locator('tbody tr').nth(1).waitFor({ state: 'detached' });
  },

  async 'follow a long link in a description, and still reach Silence'(page, look) {
    const link = `https://grafana.example/d/${'a164a7f0'.repeat(40)}?orgId=1`;
    const labels = { alertname: 'Linked', pod: 'checkout-7d9f8b6c5-x2k4q' };
    await post('api/v2/alerts', [{ endsAt, labels, annotations: { description: `See ${link}.`, trace: 'f'.repeat(200) } }]);
    await page.goto(`${norn}/alerts?${new URLSearchParams({ filter: 'alertname="Linked"' })}`);
    assert.equal(await page.getByRole('link', { name: /^https:/ }).getAttribute('href'), link);
    await look('long-link');
    const silence = await page.getByRole('link', { name: 'Silence', exact: true }).boundingBox();
    assert.ok(silence.x + silence.width <= 1440, `Silence is at ${silence.x}`);
  },

  async 'load only the first alerts of a large rule, until all are asked for'(page, look) {
    const more = range(30).map((at) => ({ ...dataPoints[0], attributes: [{ key: 'instance', value: { stringValue: `late-${at}` } }] }));
    await post('api/v1/otlp/v1/metrics', { resourceMetrics: [{ scopeMetrics: [{ metrics: [{ name: 'disk_filling', gauge: { dataPoints: more } }] }] }] });
    await page.goto(`${norn}/alerts`);
    await page.getByRole('button', { name: /2,000 firing, .*30 more not loaded/ }).waitFor();
    assert.match(await page.getByRole('region', { name: 'Totals' }).innerText(), /Firing\s+5,03\d/);
    await look('not-loaded');
    await page.getByRole('button', { name: 'Load all alerts' }).click();
    await page.waitForURL(/all=1/);
    await page.reload();
    await page.getByRole('button', { name: /2,030 firing/ }).waitFor();
    await page.goto(`${norn}/alerts?filter=alertname%3DDiskFilling`);
    await page.getByRole('button', { name: /2,030 firing/ }).waitFor();
  },
});
