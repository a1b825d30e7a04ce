// Begins as a new user does, behind a proxy with a prefix: runs an example, and asks the manual. Needs a Norn that scrapes nothing.
//
//   NORN_URL=http://127.0.0.1:9090 npm run manual [-- /tmp/pictures]

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request } from 'node:http';

import { norn, play } from './browser.mjs';

const PREFIX = '/tools/norn';
/** Questions, each with the pages of which one must be among the first three results. */
const QUESTIONS = {
  'why is my graph empty': /^troubleshooting\.md#.*empty/,
  'how do I set up high availability': /high-availability/,
  'how do I restore backups?': /^operations\/backup\.md/,
  'how do I change the retention period': /^retention\.md#retention-and/,
  'how much CPU and RAM do I need': /^sizing\.md#capacity/,
  'how do I enable HTTPS': /^operations\/security\.md/,
  multitenancy: /^tenants\.md#multi-tenancy/,
  downsampl: /^downsampling\.md/,
  retenton: /^retention\.md/,
  NornDiskAlmostFull: /^runbooks\/NornDiskAlmostFull\.md/,
};

// Norn is not told of the prefix, so an address that is not relative fails.
const proxy = createServer((incoming, outgoing) => {
  const { url, method, headers } = incoming;
  if (!url.startsWith(`${PREFIX}/`)) return void outgoing.writeHead(404).end();
  const forwarded = request(norn + url.slice(PREFIX.length), { method, headers }, (answer) => answer.pipe(outgoing.writeHead(answer.statusCode, answer.headers)));
  incoming.pipe(forwarded.on('error', () => outgoing.destroy()));
});
await once(proxy.listen(0, '127.0.0.1'), 'listening');
const root = `http://127.0.0.1:${proxy.address().port}${PREFIX}`;

async function push(name) {
  const metrics = [{ name, gauge: { dataPoints: [{ timeUnixNano: `${Date.now()}000000`, asDouble: 42 }] } }];
  const body = JSON.stringify({ resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  const response = await fetch(`${norn}/api/v1/otlp/v1/metrics`, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body });
  assert.ok(response.ok, await response.text());
}

/** Returns the links of the results. */
async function ask(page, question) {
  await page.getByRole('searchbox').fill(question);
  await page.getByRole('status').getByText(`“${question}”`).waitFor();
  return page.getByRole('region', { name: 'Search results' }).getByRole('link');
}

await play({
  async 'run an example, and open the manual'(page, look) {
    await push('scrape_duration_seconds');
    await page.goto(`${root}/query`);
    const examples = page.getByRole('group', { name: 'Examples' }).getByRole('button');
    await examples.first().waitFor();
    assert.match((await examples.allInnerTexts()).join(), /^Slowest scrapes\s+topk\(10, scrape_duration_seconds\)$/);
    await look('examples');
    await examples.click();
    await page.getByRole('cell', { name: '42', exact: true }).waitFor();
    await page.getByRole('banner').getByRole('link', { name: 'Manual' }).click();
    await page.getByRole('navigation').getByRole('link', { name: 'Glossary' }).click();
    await page.locator('[aria-current=page]', { hasText: 'Glossary' }).waitFor();
    await look('manual');
    await page.getByRole('banner').getByRole('link', { name: 'Web page' }).click();
    await page.waitForURL((url) => url.pathname === `${PREFIX}/query`);
  },

  async 'ask the manual'(page, look) {
    await page.goto(`${root}/docs/`);
    for (const [question, expected] of Object.entries(QUESTIONS)) {
      const addresses = await (await ask(page, question)).evaluateAll((links) => links.slice(0, 3).map((link) => link.href));
      const paths = addresses.map((address) => address.replace(`${root}/docs/`, ''));
      assert.ok(paths.some((path) => expected.test(path)) && !paths.some((path) => /^(design|formats)\//.test(path)), `${question}: ${paths}`);
    }
    await ask(page, '<img src=x> retention');
    assert.equal(await page.locator('main img').count(), 0);
    await look('search');
  },

  async 'read it on a phone, in the colours of the web page'(page) {
    await page.setViewportSize({ width: 390, height: 664 });
    await page.addInitScript(() => localStorage.setItem('mantine-color-scheme-value', 'dark'));
    await page.goto(`${root}/docs/http-api.md`);
    await page.waitForFunction(() => getComputedStyle(document.documentElement).colorScheme === 'dark');
    assert.ok((await page.getByRole('searchbox').boundingBox()).width > 300);
    const hiddenPx = await page.locator('main table').evaluateAll((tables) => Math.max(...tables.map((table) => table.scrollWidth - table.clientWidth)));
    assert.equal(hiddenPx, 0);
    await page.evaluate(() => localStorage.clear());
  },

  async 'follow a result from a runbook, and go back'(page) {
    await page.goto(`${root}/runbooks/NornBlockDamaged.md`);
    const results = await ask(page, 'restore one block');
    await results.first().click();
    await page.waitForURL(`${root}/docs/operations/backup.md#restore-one-block`);
    await page.locator('#restore-one-block:target').waitFor();
    await page.goBack();
    await results.first().waitFor();
    await page.goto(`${root}/docs/operations/backup.md`);
    await ask(page, 'restore one block');
    await page.keyboard.press('Enter');
    // Enter leaves the list on the screen, so a result can still be chosen.
    await results.first().click();
    await page.locator('#restore-one-block:target').waitFor();
  },
});
proxy.close();
