// Follows the link of a notification, acknowledges an alert, and reads when it fired before. `tests/end_to_end/browser.rs` has
// the configuration: DiskFull fires for each disk whose gauge `full` is 1, and ALERTS has earlier firings.
//
//   NORN_URL=http://127.0.0.1:9090 LINK=... npm run acknowledge -- [directory for screenshots]

import assert from 'node:assert/strict';

import { norn, play } from './browser.mjs';

const PHONE = { width: 400, height: 900 };
const row = (page, disk) => page.getByRole('row').filter({ hasText: `disk="${disk}"` }).filter({ hasText: 'firing' });
const listSilences = async () => (await fetch(`${norn}/api/v2/silences`)).json();

async function setFull(disk, value) {
  const point = { attributes: [{ key: 'disk', value: { stringValue: disk } }], timeUnixNano: `${Date.now()}000000`, asDouble: value };
  const body = JSON.stringify({ resourceMetrics: [{ scopeMetrics: [{ metrics: [{ name: 'full', gauge: { dataPoints: [point] } }] }] }] });
  const response = await fetch(`${norn}/api/v1/otlp/v1/metrics`, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body });
  assert.equal(response.status, 200);
}

await play({
  async 'read when an alert fired before'(page, look) {
    await page.goto(`${norn}/alerts?tz=utc&filter=DiskFull`);
    await page.getByText('When it fired before').click();
    const history = page.getByRole('group', { name: 'History of DiskFull' });
    const line = (text) => history.locator('.history-line').filter({ hasText: text }).filter({ hasNotText: text.startsWith('mount') ? 'none' : 'mount' });
    // The present firing counts. A pending time does not, and the alert with a further label, which has ended, has its own line.
    for (const [text, periods] of [['Any of these', '4 periods'], ['mount="/var"', '1 period'], ['disk="a"', '3 periods'], ['disk="b"', '1 period']]) {
      assert.equal(await line(text).locator('summary').innerText(), `Fired in ${periods}`, text);
    }
    await history.getByLabel('Last').selectOption('24 hours');
    await history.getByText('In steps of 5m').waitFor();
    await line('disk="a"').getByText('Fired in 3 periods').click();
    const cells = await line('disk="a"').getByRole('row').last().getByRole('cell').allInnerTexts();
    const hoursAgo = cells.map((text) => Math.round((Date.now() - Date.parse(text)) / 3_600_000));
    assert.deepEqual(hoursAgo, [20, 18]);
    await look('history');
  },

  async 'acknowledge on a phone, until the alert resolves'(page, look) {
    await page.setViewportSize(PHONE);
    await page.goto(process.env.LINK);
    await page.getByRole('button', { name: 'Only receiver web.hook (a+b)' }).waitFor();
    const button = row(page, 'a').getByRole('button', { name: 'Acknowledge' });
    const box = await button.boundingBox();
    assert.ok(box.height >= 44 && box.x + box.width <= PHONE.width, JSON.stringify(box));
    await button.click();
    await row(page, 'a').getByText('acknowledged', { exact: true }).waitFor();
    await look('acknowledged');

    await row(page, 'a').getByRole('link', { name: 'Acknowledged DiskFull' }).click();
    await page.getByRole('button', { name: 'Edit Acknowledged DiskFull' }).click();
    assert.ok(await page.getByLabel('Also end it once its alerts have resolved').isChecked());
    await look('acknowledgement');
    await page.getByLabel('Duration from now').fill('3h');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByRole('button', { name: 'New silence' }).waitFor();
    const [silence, ...others] = await listSilences();
    assert.deepEqual([silence.status.state, silence.annotations, others], ['active', { norn_exact_labels: 'true', norn_until_resolved: 'true' }, []]);

    await setFull('a', 0);
    await page.getByText('1 expired silence').waitFor();
    await setFull('a', 1);
    await page.goto(process.env.LINK);
    await row(page, 'a').getByText('notified', { exact: true }).waitFor();
  },
});
