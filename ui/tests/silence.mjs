// Silences a firing alert of a Norn that runs an Alertmanager, by mouse and keyboard, and expires the silence.
//
//   NORN_URL=http://127.0.0.1:9090 npm run silence

import assert from 'node:assert/strict';

import { launch, norn } from './browser.mjs';

const COMMENT = 'disk is being replaced';

const browser = await launch();
const context = await browser.newContext({ viewport: { width: 1280, height: 860 } });
context.setDefaultTimeout(60_000);
const page = await context.newPage();
page.on('pageerror', (error) => assert.fail(error));

await page.goto(new URL('alerts', norn).href);
await page.getByRole('link', { name: 'Silence', exact: true }).first().click();
await page.getByText('Matches 1 firing alert').waitFor();
// The rest by keyboard: start, duration, end, author, comment.
await page.getByLabel('Matchers').focus();
for (const text of [null, '30m', null, 'Ada', COMMENT]) {
  await page.keyboard.press('Tab');
  if (text === null) continue;
  await page.keyboard.press('Control+A');
  await page.keyboard.type(text);
}
await page.keyboard.press('Enter');
const end = page.getByRole('button', { name: `Expire ${COMMENT}` });
await end.waitFor();

await page.getByRole('link', { name: 'Alerts', exact: true }).click();
await page.getByRole('link', { name: COMMENT }).click();
await end.click();
await page.getByText(/expired silence/).waitFor();
await browser.close();
