// Each action hits its own row once, and says what it did. Needs the Norn of everyday.mjs.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';

import { norn, playOnBothDevices } from './browser.mjs';
import { addSilence, api, config, inHours, open, range, reload, rowsOf, seeInWindow } from './everyday.mjs';

const outcome = (page) => page.getByRole('region', { name: 'Outcome' });
const listSilences = async (device) => (await api('v2/silences')).filter(({ matchers }) => matchers.some(({ value }) => value === device));

/** The clock stands still, so the second click belongs to the first although the rows have moved between them. */
async function clickTwice(page, button, hasMoved) {
  await button.waitFor();
  await page.clock.setFixedTime(Date.now());
  await button.click();
  await hasMoved();
  // The pointer is still where the button was.
  await page.mouse.down();
  await page.mouse.up();
  await page.clock.setSystemTime(Date.now());
}

await playOnBothDevices({
  async 'expire one silence with a double click, and restore its schedule'(page, look, device) {
    for (const at of range(3)) await addSilence({ planned: `${device}-planned`, at: String(at) }, `work ${at}`, 24);
    const describe = async () => (await listSilences(`${device}-planned`)).filter(({ status }) => status.state === 'pending').map(({ matchers, startsAt, endsAt }) => JSON.stringify([matchers, startsAt, endsAt])).toSorted();
    const before = await describe();
    await open(page, 'silences', { search: `planned=${device}-planned` });
    const rows = rowsOf(page, 'Active and pending silences');
    await clickTwice(page, rows.first().getByRole('button', { name: /^Expire/ }), () => rows.nth(2).waitFor({ state: 'detached' }));
    await seeInWindow(outcome(page).getByText(/The silence .*planned=.* has expired/));
    await look('expired');
    assert.equal((await describe()).length, 2);
    await outcome(page).getByRole('button', { name: 'Restore' }).press('Enter');
    await outcome(page).getByText('is restored').waitFor();
    assert.deepEqual(await describe(), before);
  },

  async 'create one silence with a double click, and recreate it after its end'(page, _, device) {
    await open(page, 'silences', { filter: `device=${device}-twice, tab="a\\tb"`, comment: 'once', search: `${device}-twice` });
    await page.getByLabel('Your name').fill('Ada');
    await page.getByRole('button', { name: 'Create', exact: true }).dblclick();
    await outcome(page).getByText('is silenced from').waitFor();
    await page.getByRole('button', { name: 'Expire once' }).press('Enter');
    await page.getByText('1 expired silence').click();
    await page.getByRole('button', { name: 'Recreate once' }).click();
    await page.getByLabel('Matchers').press('Enter');
    await page.getByRole('button', { name: 'Expire once' }).waitFor();
    const silences = await listSilences(`${device}-twice`);
    assert.deepEqual(silences.map(({ status, matchers }) => [status.state, matchers[1].value]), [['active', 'a\tb'], ['expired', 'a\tb']]);
  },

  async 'acknowledge one alert with a double click'(page, _, device) {
    await api('v2/alerts', range(3).map((at) => ({ endsAt: inHours(1), labels: { alertname: 'Twice', device: `${device}-seen`, at: String(at) } })));
    await open(page, 'alerts', { filter: `device=${device}-seen` });
    await clickTwice(page, page.getByRole('button', { name: 'Acknowledge' }).first(), () => page.getByRole('button', { name: 'Acknowledge' }).nth(2).waitFor({ state: 'detached' }));
    await outcome(page).getByText('is silenced until it resolves').waitFor();
    await page.reload();
    await page.getByRole('button', { name: 'Acknowledge' }).first().waitFor();
    assert.equal((await listSilences(`${device}-seen`)).length, 1);
  },

  async 'unblock one query with a double click'(page, _, device) {
    for (const at of range(2)) await api('v1/admin/blocked_queries', new URLSearchParams({ pattern: `${device}_${at}` }));
    const count = async () => (await api('v1/status/blocked_queries')).data.blocks.length;
    const before = await count();
    assert.ok(before >= 2, 'a block is listed once it is acknowledged');
    await open(page, 'queries');
    await page.getByRole('region', { name: 'By cost' }).waitFor();
    const rows = rowsOf(page, 'Blocked queries');
    await clickTwice(page, rows.first().getByRole('button'), () => rows.nth(before - 1).waitFor({ state: 'detached' }));
    await outcome(page).getByText(/^Unblocked \w+_\d$/).waitFor();
    await page.reload();
    await rows.first().waitFor();
    assert.equal(await count(), before - 1);
  },

  async 'cancel one query with a double click'(page, _, device) {
    // The queries wait for a server of remote read that never answers.
    const silent = createServer();
    await once(silent.listen(0, '127.0.0.1'), 'listening');
    const url = `http://127.0.0.1:${silent.address().port}`;
    assert.ok(await reload(`${config}remote_read: [{ url: "${url}", read_recent: true, remote_timeout: 10m, required_matchers: { waits: ${device} } }]\n`));
    const answers = range(2).map((at) => fetch(`${norn}/api/v1/query?query=slow_${at}{waits="${device}"}`).then((response) => response.json()));
    await open(page, 'queries');
    const rows = rowsOf(page, 'Active queries').filter({ hasText: 'slow_' });
    await rows.nth(1).waitFor();
    await clickTwice(page, rows.first().getByRole('button', { name: /^Cancel/ }), () => rows.nth(1).waitFor({ state: 'detached' }));
    await outcome(page).getByText(/^Cancelled slow_\d/).waitFor();
    await page.reload();
    await rows.first().waitFor();
    silent.close().closeAllConnections();
    assert.equal((await Promise.all(answers)).filter(({ errorType }) => errorType === 'canceled').length, 1);
    assert.ok(await reload(config));
  },

  async 'learn at once that an action fails while the browser is offline'(page, _, device) {
    await open(page, 'silences', { id: await addSilence({ offline: device }, 'stays') });
    await page.getByRole('button', { name: 'Expire stays' }).waitFor();
    await page.context().setOffline(true);
    await page.getByRole('button', { name: 'Expire stays' }).click();
    await outcome(page).getByText('The silence was not expired').waitFor();
    await page.context().setOffline(false);
  },
});
