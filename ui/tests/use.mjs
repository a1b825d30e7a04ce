// Uses the page of a running cluster as a person does. It kills the two ingesters whose processes are INGESTER_PIDS.
//
//   NORN_URL=http://127.0.0.1:9090 INGESTER_PIDS=4711,4712 npm run use [-- a part of a step's name]

import assert from 'node:assert/strict';

import { launch, norn } from './browser.mjs';

const METRIC = 'prometheus_http_requests_total';
const kill = (at) => process.kill(Number(process.env.INGESTER_PIDS.split(',')[at]), 'SIGKILL');

const browser = await launch();
const context = await browser.newContext({ viewport: { width: 1280, height: 860 } });
// Machines that test are slow; nothing here waits longer than it must.
context.setDefaultTimeout(120_000);
const open = async (path) => {
  const page = await context.newPage();
  await page.goto(new URL(path, norn).href);
  return page;
};
const rows = (page) => page.locator('tbody tr');

/** Between two keys of somebody who types well, ms: long enough for lists of completions to open in between. */
const KEY_MS = 120;
/** What is typed before Enter, and what must run then. */
const TYPED = {
  'sum(node_load1)': 'sum(node_load1)',
  up: 'up',
  'node_load1 > 1': 'node_load1 > 1',
  'rate(up{job="norn"}[5m])': 'rate(up{job="norn"}[5m])',
  'sum by (job) (up) ': 'sum by (job) (up)',
  '1 +': '1 +',
};
const ran = (page) => new URL(page.url()).searchParams.get('g0.expr');

/** A part of the names of the steps to be done, all unless told. */
const ONLY = process.argv[2] ?? '';
const steps = {
  async 'write a query with the help of the editor'() {
    const page = await open('query');
    await page.locator('.cm-content').click();
    await page.keyboard.type('prometheus_http_req');
    await page.locator('.cm-tooltip-autocomplete li', { hasText: METRIC }).first().click();
    await page.getByRole('button', { name: 'Run' }).click();
    await rows(page).filter({ hasText: METRIC }).first().waitFor();
  },

  async 'type a query and press Enter'() {
    for (const [typed, expression] of Object.entries(TYPED)) {
      const page = await open('query');
      await page.locator('.cm-content').click();
      await page.keyboard.type(typed, { delay: KEY_MS });
      await page.keyboard.press('Enter');
      await page.waitForURL(/g0\.expr=/);
      assert.equal(ran(page), expression);
      assert.equal((await page.locator('.cm-content').innerText()).trim(), expression);
      await page.close();
    }
  },

  async 'type while the editor is on its way'() {
    const page = await context.newPage();
    let letGo;
    const isLetGo = new Promise((resolve) => (letGo = resolve));
    await page.route(/\/assets\/editor-/, async (route) => (await isLetGo, route.continue()));
    await page.goto(new URL('query', norn).href);
    await page.locator('textarea:focus').waitFor();
    // The editor takes over somewhere within the text, and in the middle of a word that is being put right.
    await page.keyboard.type('sum(norn_) + 1', { delay: KEY_MS / 4 });
    for (let back = 0; back < 5; back += 1) await page.keyboard.press('ArrowLeft');
    await page.keyboard.type('build', { delay: KEY_MS / 4 });
    letGo();
    await page.keyboard.type('_information_of_this_process', { delay: KEY_MS / 4 });
    await page.locator('.cm-content:focus').waitFor();
    await page.keyboard.type('_x', { delay: KEY_MS / 4 });
    assert.equal(await page.locator('.cm-content').innerText(), 'sum(norn_build_information_of_this_process_x) + 1');
    await page.close();
  },

  async 'walk through earlier queries with the arrow keys'() {
    const page = await open('query');
    const editor = page.locator('.cm-content');
    await editor.click();
    for (const expression of ['vector(1)', 'vector(2)']) {
      await page.keyboard.press('Control+A');
      await page.keyboard.type(expression, { delay: KEY_MS / 4 });
      await page.keyboard.press('Enter');
      await page.waitForURL((url) => url.searchParams.get('g0.expr') === expression);
    }
    await page.keyboard.press('Control+A');
    await page.keyboard.type('3 ', { delay: KEY_MS / 4 });
    for (const [key, text] of [['ArrowUp', 'vector(2)'], ['ArrowUp', 'vector(1)'], ['ArrowDown', 'vector(2)'], ['ArrowDown', '3']]) {
      await page.keyboard.press(key);
      assert.equal((await editor.innerText()).trim(), text);
    }
    await page.close();
  },

  async 'complete a name with Tab, or with an arrow key and Enter'() {
    for (const keys of [['Tab'], ['ArrowDown', 'Enter']]) {
      const page = await open('query');
      await page.locator('.cm-content').click();
      await page.keyboard.type(`sum(${METRIC.slice(0, -4)}`, { delay: KEY_MS });
      await page.locator('.cm-tooltip-autocomplete li', { hasText: METRIC }).first().waitFor();
      for (const key of keys) await page.keyboard.press(key, { delay: KEY_MS });
      await page.keyboard.press('Enter');
      await page.waitForURL(/g0\.expr=/);
      assert.equal(ran(page), `sum(${METRIC})`);
      await page.close();
    }
  },

  async 'leave the editor with Tab'() {
    const page = await open('query');
    await page.locator('.cm-content').click();
    await page.keyboard.type('sum(up)', { delay: KEY_MS });
    await page.keyboard.press('Tab');
    await page.locator('button:focus', { hasText: 'Run' }).waitFor();
    await page.close();
  },

  async 'see its graph, zoom, and share the address'() {
    const page = await open(`query?g0.expr=${METRIC}&g0.range_input=1m`);
    await page.getByRole('tab', { name: 'Graph' }).click();
    const graph = await page.locator('.u-over').boundingBox();
    const [left, middle] = [graph.x + graph.width / 2, graph.y + graph.height / 2];
    await page.mouse.move(left, middle);
    await page.mouse.down();
    await page.mouse.move(left + graph.width / 2 - 5, middle, { steps: 5 });
    await page.mouse.up();
    await page.waitForURL(/g0\.end_input=/);
    const shared = await open(page.url());
    await shared.locator('.u-over').waitFor();
    assert.equal(await shared.getByLabel('Range', { exact: true }).inputValue(), await page.getByLabel('Range', { exact: true }).inputValue());
    await shared.getByRole('tab', { name: 'Table' }).click();
    await rows(shared).first().waitFor();
  },

  async 'open a rule'() {
    const page = await open('rules');
    const rule = rows(page).getByRole('link').first();
    const expression = await rule.textContent();
    await rule.click();
    await page.waitForURL(/\/query\?/);
    assert.equal(new URL(page.url()).searchParams.get('g0.expr'), expression);
    await page.locator('.u-over').waitFor();
  },

  async 'find what queries cost, and where their time goes'() {
    const page = await open('queries');
    await page.getByRole('link', { name: METRIC, exact: true }).click();
    await page.waitForURL(/g0\.tab=explain/);
    await page.getByRole('region', { name: 'Data read' }).waitFor();
  },

  async 'find where series come from'() {
    const page = await open('cardinality');
    await page.getByRole('button', { name: METRIC, exact: true }).click();
    await page.getByRole('button', { name: 'handler', exact: true }).click();
    const values = page.getByRole('region', { name: 'Values of handler' });
    await values.getByRole('link').first().click();
    await page.waitForURL(/\/query\?/);
    await rows(page).first().waitFor();
  },

  async 'watch an ingester die, and its shards move'() {
    const page = await open('cluster');
    await rows(page).first().waitFor();
    const dead = rows(page).filter({ hasText: 'dead' }).first();
    assert.equal(await dead.count(), 0);
    kill(0);
    await dead.waitFor();
    await page.waitForFunction(() => /(\d+) of \1 shards have a leader/.test(document.body.textContent));
  },

  async 'see that the series are unknown without a majority'() {
    const page = await open('cluster');
    await page.waitForFunction(() => /Series in heads\s*\d/.test(document.body.textContent));
    kill(1);
    await page.waitForFunction(() => /Series in heads\s*unknown/.test(document.body.textContent));
  },
};

for (const [what, step] of Object.entries(steps)) {
  if (!what.includes(ONLY)) continue;
  const began = performance.now();
  await step();
  console.log(`${what}: ${((performance.now() - began) / 1000).toFixed(1)} s`);
}
await browser.close();
