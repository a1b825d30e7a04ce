// The address holds the whole view, and each link lands on its subject. Needs the Norn of everyday.mjs.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import { norn, playOnBothDevices } from './browser.mjs';
import { addSilence, api, inHours, open, openQuery, push, range, rowsOf, seeInWindow } from './everyday.mjs';

const drawn = (page) => page.getByRole('group', { name: 'Lines' }).getByRole('button', { pressed: true });

await push('eight', range(8).map((at) => [{ at: String(at) }, at]));
await push('disk_full', [[{ disk: 'a' }, 1]]);
await api('v2/alerts', [{ endsAt: inHours(1), labels: { alertname: 'Unsent' } }, ...['yes', 'maybe'].map((linked) => ({ endsAt: inHours(1), labels: { alertname: 'Linked', linked } }))]);
const silence = await addSilence({ linked: 'yes' }, 'linked');
await addSilence({ linked: 'no' }, 'another');

await playOnBothDevices({
  async 'open the links of Prometheus 3'(page) {
    // The parameters that its function encodePanelOptionsToURLParams writes, in their order.
    const times = { end_input: '2026-01-02 03:00:00', moment_input: '2026-01-02 03:00:00', range_input: '1h' };
    for (const [resolution, shown] of [
      [{ res_type: 'auto', res_density: 'low' }, '36s'],
      [{ res_type: 'auto', res_density: 'high' }, '5s'],
      [{ res_type: 'fixed', res_step: '60' }, '1m'],
      [{ res_type: 'custom', res_step: '1.5' }, '1s500ms'],
    ]) {
      await openQuery(page, { expr: 'vector(1)', show_tree: '0', tab: 'graph', ...times, ...resolution, display_mode: 'lines', y_axis_min: '0', show_exemplars: '0' });
      await page.getByRole('status').filter({ hasText: new RegExp(`resolution ${shown}$`) }).waitFor();
    }
    await page.getByRole('application', { name: /to 2026-01-02 08:30:00 UTC\+5:30/ }).waitFor();
    await page.getByRole('button', { name: 'Axis from 0' }).waitFor();
    for (const [path, table, count] of [
      ['alerts?state=pending&state=firing&search=DiskFull', 'Alerts of DiskFull', 1],
      ['rules?health=err&health=ok&search=Backup', 'Rules of storage', 1],
      ['targets?pool=serviceMonitor%2Fshop%2Fweb%2F0&health=up&health=down', 'Targets of serviceMonitor/shop/web/0', 2],
      ['service-discovery?pool=serviceMonitor%2Fshop%2Fweb%2F0&state=dropped', 'Discovered for serviceMonitor/shop/web/0', 1],
    ]) {
      await page.goto(`${norn}/${path}`);
      await rowsOf(page, table).nth(count - 1).waitFor();
      assert.equal(await rowsOf(page, table).count(), count, path);
    }
  },

  async 'open the links of Alertmanager'(page) {
    await page.goto(`${norn}/query#/silences/${silence}`);
    await seeInWindow(page.getByRole('button', { name: 'Expire linked' }));
    assert.equal(await rowsOf(page, 'Active and pending silences').count(), 1);
    await page.goto(`${norn}/query#/silences/${silence}/edit`);
    assert.equal(await page.getByLabel('Matchers').inputValue(), 'linked="yes"');
    await page.goto(`${norn}/query#/silences?filter=%7Blinked%3D%22no%22%7D`);
    await rowsOf(page, 'Active and pending silences').filter({ hasText: 'another' }).waitFor();
    assert.equal(await rowsOf(page, 'Active and pending silences').count(), 1);
    for (const [states, linked] of [['silenced=false&inhibited=false&active=true', 'maybe'], ['silenced=true&inhibited=false&active=false', 'yes'], ['silenced=false&inhibited=true&active=true', 'maybe']]) {
      await page.goto(`${norn}/query#/alerts?${states}&filter=alertname%3DLinked`);
      await rowsOf(page, 'Alerts of Linked').filter({ hasText: `linked="${linked}"` }).waitFor();
      assert.equal(await rowsOf(page, 'Alerts of Linked').count(), 1);
    }
    await page.goto(`${norn}/query#/alerts?receiver=closed&filter=alertname%3DUnsent`);
    await page.getByRole('alert').filter({ hasText: 'failed' }).waitFor();
    await seeInWindow(page.getByRole('button', { name: 'Acknowledge' }));
  },

  async 'hand on the chosen lines'(page) {
    await openQuery(page, { expr: 'last_over_time(eight[1h])', tab: 'graph' });
    await page.getByLabel('Lines drawn').selectOption('5');
    await page.waitForURL(/g0\.lines=5/);
    await drawn(page).filter({ hasText: 'at="6"' }).click();
    await page.waitForURL(/g0\.only=/);
    await page.reload();
    await drawn(page).filter({ hasText: 'at="6"' }).waitFor();
    assert.equal(await drawn(page).count(), 1);
    await page.goBack();
    await drawn(page).nth(4).waitFor();
    assert.equal(await drawn(page).count(), 5);
  },

  async 'hand on the order of a table, and a folded group'(page) {
    const sorted = page.locator('[aria-sort=descending]');
    await openQuery(page, { expr: 'last_over_time(eight[1h])' });
    await page.getByRole('button', { name: 'Value' }).click();
    await page.waitForURL(/g0\.sort=-Value/);
    await page.reload();
    await sorted.waitFor({ state: 'attached' });
    assert.equal(await rowsOf(page, 'Result').locator('.num').first().innerText(), '7');
    await open(page, 'flags');
    await page.getByRole('button', { name: 'Flag', exact: true }).click();
    await page.waitForURL(/sort\.Flags=Flag/);
    await page.reload();
    await page.locator('[aria-sort=ascending]').waitFor({ state: 'attached' });
    await open(page, 'alerts', { filter: 'alertname=Unsent' });
    await page.getByRole('button', { name: /^Unsent/, expanded: true }).click();
    await page.waitForURL(/open\./);
    await page.reload();
    await page.getByRole('button', { name: /^Unsent/, expanded: false }).waitFor();
  },

  async 'keep the chosen cluster in a notebook, and go back to the one before'(page) {
    await open(page, 'query', { 'g0.expr': 'vector(1)', clusters: 'eu' });
    const [saved] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Save notebook' }).click()]);
    const file = { name: 'notebook.md', mimeType: 'text/markdown', buffer: readFileSync(await saved.path()) };
    await openQuery(page, { expr: 'vector(2)' });
    for (let round = 0; round < 2; round += 1) {
      await page.getByLabel("A notebook's file").setInputFiles(file);
      await page.waitForURL((url) => url.searchParams.get('clusters') === 'eu' && url.searchParams.get('g0.expr') === 'vector(1)');
      await page.goBack();
      await rowsOf(page, 'Result').getByText('2', { exact: true }).waitFor();
      assert.equal(new URL(page.url()).searchParams.get('clusters'), null);
    }
  },

  async 'follow links to what they mean'(page) {
    await open(page, 'targets/');
    await page.getByRole('link', { name: 'Graph of up' }).click();
    await drawn(page).filter({ hasText: 'env="prod-eu"' }).waitFor();
    await open(page, 'cardinality', { since: 'none' });
    await rowsOf(page, 'Metrics').last().getByRole('button').click();
    await seeInWindow(page.getByRole('heading', { name: /^Labels of / }));
  },
});
