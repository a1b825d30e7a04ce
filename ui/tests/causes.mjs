// The page gives the server's causes, and shows what fired before. Needs the Norn of everyday.mjs.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';

import { norn, playOnBothDevices } from './browser.mjs';
import { api, config, HOUR_MS, inHours, open, push, range, reload, rowsOf } from './everyday.mjs';

const alert = (labels, hours = 1) => ({ labels, startsAt: inHours(-1), endsAt: inHours(hours) });

await api('v2/alerts', [alert({ alertname: 'Unsent' }), alert({ alertname: 'AtNight' }), alert({ alertname: 'OffHours' })]);
await push('ALERTS', range(30).map((minute) => [{ alertname: 'BackupFailed', alertstate: 'firing', host: 'db1' }, 1, 9 * HOUR_MS - minute * 60_000]));

await playOnBothDevices({
  async 'see why an alert is not sent'(page, look, device) {
    await open(page, 'alerts', { state: 'muted' });
    await rowsOf(page, 'Alerts of AtNight').getByText('by always').waitFor();
    await rowsOf(page, 'Alerts of OffHours').getByText('outside long-ago').waitFor();
    assert.equal(await page.locator('.alert-group').count(), 2);
    await open(page, 'alerts', { filter: 'alertname=Unsent' });
    await rowsOf(page, 'Alerts of Unsent').getByText(/a template failed: .*missing/).waitFor();
    await look('template');
    await api('v2/alerts', [alert({ alertname: 'Outage', device }), alert({ alertname: 'Symptom', device })]);
    await open(page, 'alerts', { filter: `alertname=Symptom device=${device}` });
    await page.getByText('while Outage is firing').waitFor();
    // The group's next check is five minutes away.
    await api('v2/alerts', [alert({ alertname: 'Outage', device }, -0.001)]);
    await rowsOf(page, 'Alerts of Symptom').getByText('inhibited', { exact: true }).waitFor({ state: 'detached' });
  },

  async 'see which rule has dropped a target'(page) {
    await open(page, 'service-discovery', { state: 'dropped' });
    await page.getByText('Step by step').click();
    await page.locator('.steps li').nth(2).waitFor();
    assert.deepEqual(await page.locator('.steps li > div').allInnerTexts(), ['job="web"', 'dropped here', 'not reached']);
  },

  async 'see that a reload has failed, or waits for a restart'(page, look) {
    assert.ok(await reload(`${config}storage: { tsdb: { retention: { time: 90d } } }\n`));
    assert.ok(!(await reload('global: [')));
    await open(page, 'config');
    await page.getByText('The last reload failed').waitFor();
    await page.getByText(/norn\.yml.*line 1/).waitFor();
    await page.getByRole('note').filter({ hasText: /retention.* is not in force/ }).waitFor();
    await look('config');
    const routesFile = process.env.CONFIG_FILE.replace('norn.yml', 'alertmanager.yml');
    const routes = readFileSync(routesFile, 'utf8');
    writeFileSync(routesFile, `${routes}bogus: 1\n`);
    assert.ok(!(await reload(config)));
    await page.reload();
    await page.getByText(/alertmanager\.yml.*bogus/).waitFor();
    writeFileSync(routesFile, routes);
    assert.ok(await reload(config));
    assert.ok((await api('v1/status/runtimeinfo')).data.reloadConfigSuccess);
  },

  async 'see why a job lacks targets, and which template of a rule fails'(page, look) {
    const rules = `${process.env.CONFIG_FILE}.rules`;
    writeFileSync(rules, `groups: [{name: broken, rules: [{alert: Garbled, expr: vector(1), annotations: {summary: '{{ humanize "text" }}'}}]}]`);
    const jobs = `
  - { job_name: absent, http_sd_configs: [{ url: "${norn}/no-such-list" }] }
  - { job_name: nameless, static_configs: [{ targets: [a] }], relabel_configs: [{ target_label: __address__, replacement: "" }] }
`;
    assert.ok(await reload(config.replace('[rules.yml]', `[rules.yml, ${JSON.stringify(rules)}]`) + jobs));
    for (const path of ['targets', 'service-discovery']) {
      await open(page, path);
      await page.getByText(/^absent: discovery fails: .*404/).waitFor();
      await page.getByText('nameless: an invalid target is ignored: no address').waitFor();
    }
    await look('failing-jobs');
    await open(page, 'rules', { filter: 'Garbled' });
    await rowsOf(page, 'Rules of broken').filter({ hasText: 'template fails' }).getByText(/^summary: error executing template/).waitFor();
    assert.ok(await reload(config));
    await open(page, 'targets');
    await page.getByRole('link', { name: 'Graph of up' }).waitFor();
    await page.getByText('may lack targets').waitFor({ state: 'detached' });
  },

  async 'see what fired last night, and is quiet now'(page, look) {
    await open(page, 'alerts', { history: '1d', filter: 'db2' });
    await page.getByText('No firing in this time matches the filter').waitFor();
    await open(page, 'alerts', { filter: 'db1' });
    await page.getByRole('link', { name: 'What fired before', exact: true }).click();
    await page.waitForURL(/history=1d&filter=db1/);
    await page.getByRole('group', { name: 'History of all alerts' }).getByRole('link', { name: 'BackupFailed' }).click();
    const line = page.getByRole('group', { name: 'History of BackupFailed' }).locator('.history-line').filter({ hasText: 'host="db1"' });
    await line.getByText('Fired in 1 period').waitFor();
    await look('past');
    await open(page, 'rules', { filter: 'BackupFailed' });
    await page.getByRole('link', { name: 'History' }).click();
    await line.getByText('Fired in 1 period').waitFor();
  },
});
