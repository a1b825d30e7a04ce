// Filters and forms take matchers and times as people type them, and never take wrong ones for something else. Needs the Norn of
// everyday.mjs.

import assert from 'node:assert/strict';

import { playOnBothDevices } from './browser.mjs';
import { addSilence, api, inHours, open, openQuery, push, range, rowsOf } from './everyday.mjs';

const field = (page, label) => page.getByLabel(label, { exact: true });

await api('v2/alerts', [{ team: 'db' }, { team: 'dba' }, { team: 'db-7' }, { escalation_team: 'db' }].map((labels, at) => ({ endsAt: inHours(1), labels: { alertname: `Team${at}`, kind: 'typed', ...labels } })));
await push('disk_full', [[{ disk: 'a' }, 1]]);
await push('rare_metric', [[{}, 1]]);
for (const team of ['red', 'reddish']) await addSilence({ team }, `of ${team}`);

await playOnBothDevices({
  async 'filter alerts'(page) {
    await open(page, 'alerts');
    for (const [text, expected] of [
      ['team=db', ['Team0']],
      ["team = 'dba'", ['Team1']],
      ['team=“db”', ['Team0']],
      ['team=~"(?i)DB."', ['Team1']],
      ['team=~"[[:alpha:]]+" kind=typed', ['Team0', 'Team1']],
      ['{team=~"db-\\d+"}', ['Team2']],
      ['kind="typed"team="db"', ['Team0']],
      ['kind=typed escalation', ['Team3']],
      ['cluster="eu", disk=a', ['DiskFull']],
      ['team=none', []],
      ['no ROOM', ['DiskFull']],
    ]) {
      await field(page, 'Filter').fill(text);
      await page.waitForFunction((names) => String([...document.querySelectorAll('.alert-group .name')].map((name) => name.textContent).toSorted()) === String(names), expected);
    }
    await field(page, 'Filter').fill('team="db');
    await page.getByText('team="db is not a matcher: type name="value"').waitFor();
  },

  async 'filter all other lists, and keep what was typed'(page) {
    for (const [path, text, table, expected] of [
      ['silences', 'team=red', 'Active and pending silences', /of red\s/],
      ['rules', 'storage alertname=BackupFailed', 'Rules of storage', /^BackupFailed/],
      ['targets', 'env=prod cluster=eu', 'Targets of serviceMonitor/shop/web/0', /env="prod"/],
      ['service-discovery', 'env="staging"', 'Discovered for serviceMonitor/shop/web/0', /dropped/],
      ['flags', '--web.enable-admin-api', 'Flags', /true/],
      ['cardinality', 'rare_metric', 'Metrics', /^rare_metric/],
    ]) {
      await open(page, path);
      await field(page, 'Filter').pressSequentially(text);
      await page.waitForURL((url) => [...url.searchParams.values()].includes(text));
      await page.reload();
      assert.equal(await field(page, 'Filter').inputValue(), text);
      await rowsOf(page, table).first().waitFor();
      const rows = await rowsOf(page, table).allInnerTexts();
      assert.ok(rows.length === 1 && expected.test(rows[0]), `${path}: ${rows}`);
    }
  },

  async 'type the times and matchers of a silence'(page, look, device) {
    await open(page, 'silences', { filter: `instance='${device}'`, comment: 'typed' });
    await field(page, 'Your name').fill('Ada');
    for (const [label, text, fault] of [
      ['Start', '2099-02-30', 'does not exist'],
      ['Start', '2099-01-01 09:00 UTC+99', 'UTC+99 is no known zone: type one such as'],
      ['Start', '2099-01-01 09:00 BST', 'BST is no known zone'],
      ['Start', '2099-03-29 02:30 Europe/Berlin', 'the clocks skip that time'],
      ['Start', '2020-01-01 09:00', 'that time has passed'],
      ['Duration', '2', 'type a duration such as'],
      ['Matchers', 'summary=disk full', 'full is not a matcher'],
    ]) {
      const before = await field(page, label).inputValue();
      await field(page, label).fill(text);
      await page.getByText(fault).waitFor();
      assert.ok(await page.getByRole('button', { name: 'Create', exact: true }).isDisabled(), text);
      await field(page, label).fill(before);
    }
    for (const [text, shown] of [
      ['2099-7-1 9:00 Europe/Berlin', '2099-07-01 12:30:00 UTC+5:30'],
      ['2099-01-01 09:00 CET', '2099-01-01 13:30:00 UTC+5:30'],
      ['2099-01-01T09:00:00-03:30', '2099-01-01 18:00:00 UTC+5:30'],
      ['2099-01-01 09:00', '2099-01-01 09:00:00 UTC+5:30'],
    ]) {
      await field(page, 'Start').fill(text);
      await field(page, 'Start').blur();
      assert.equal(await field(page, 'Start').inputValue(), shown);
    }
    await field(page, 'Duration').fill('1.5h');
    await page.getByRole('button', { name: /change to UTC/ }).click();
    await look('typed-silence');
    await field(page, 'Comment').press('Enter');
    await page.getByText(`instance="${device}" is silenced from 2099-01-01 03:30:00 UTC until 2099-01-01 05:00:00 UTC.`).waitFor();
    await page.getByRole('button', { name: /change to local/ }).click();
  },

  async 'type the times of a graph'(page, look) {
    await openQuery(page, { expr: 'vector(1)', tab: 'graph' });
    const commit = async (label, text) => {
      await field(page, label).fill(text);
      await field(page, label).press('Enter');
    };
    await commit('End', '2027-02-31');
    await page.getByRole('alert').getByText('End: 2027-02-31 00:00:00 does not exist').waitFor();
    await look('wrong-end');
    await commit('End', '9:00 UTC');
    await page.waitForURL((url) => url.searchParams.get('g0.end_input')?.endsWith(' 09:00:00'));
    await commit('Range', '1.5h');
    await page.waitForURL(/range_input=1h30m/);
  },

  async 'see the place of an error'(page) {
    await openQuery(page, { expr: `\n\nup{a="${range(3).map(() => 'ü').join('')}"} foo` });
    await page.getByRole('alert').getByText(/ 3:13: parse error/).waitFor();
    assert.equal(await page.locator('mark').innerText(), 'foo');
  },
});
