// Tries every route of a Norn from the page of another site, OTHER_URL. That of NAMED_URL, if it is given, must read and write.

import assert from 'node:assert/strict';

import { launch, norn } from './browser.mjs';

const CHANGING = ['cancel', 'write', 'silence', 'rules', 'admin'];

const routes = (await (await fetch(`${norn}/api/v1/openapi.yaml`)).json())['x-routes'];
const browser = await launch();
const page = await browser.newPage();

/** Returns whether the page can read the answer to a request. */
const canRead = (url, options) =>
  page.evaluate((request) => fetch(...request).then(() => true, () => false), [url, options]);

/** Returns the status of a POST that needs no preflight, as that of a form. The page itself does not see it. */
async function postBlindly(url, body) {
  const response = page.waitForResponse(url);
  await canRead(url, { method: 'POST', mode: 'no-cors', body });
  return (await response).status();
}

await page.goto(process.env.OTHER_URL);
let changes = 0;
for (const route of routes) {
  const url = norn + route.path.replaceAll(/\{.*?\}/g, 'job');
  for (const method of ['GET', 'POST', 'PUT', 'DELETE']) assert.equal(await canRead(url, { method }), false, `${method} ${url}`);
  // A path that ends with a slash is not found, whoever asks.
  if (CHANGING.includes(route.access) && !url.endsWith('/')) {
    assert.equal(await postBlindly(url, 'forged 1\n'), 403, url);
    changes += 1;
  }
}
assert.ok(changes > 10, `${changes} routes change something`);

// In a frame, a user could be made to click on Norn's own page.
for (const path of ['/silences', '/docs/']) {
  const refused = page.waitForEvent('requestfailed', (request) => request.frame() !== page.mainFrame());
  await page.evaluate((src) => document.body.append(Object.assign(document.createElement('iframe'), { src })), norn + path);
  assert.match((await refused).failure().errorText, /BLOCKED/, path);
}
assert.deepEqual((await (await fetch(`${norn}/api/v1/metrics`)).json()).data, []);

if (process.env.NAMED_URL) {
  await page.goto(process.env.NAMED_URL);
  assert.equal(await canRead(`${norn}/api/v1/query?query=1`, {}), true);
  assert.equal(await postBlindly(`${norn}/metrics/job/named`, 'pushed 1\n'), 200);
}
await browser.close();
