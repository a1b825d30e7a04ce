// Ten tasks of somebody who is on call, each done by mouse or by keyboard alone, on a desk and on a phone, in light and dark. After each
// the page must fit its window and have no serious fault of accessibility.
//
//   NORN_URL=http://127.0.0.1:9090 npm run oncall [-- /tmp/pictures [all]]
//
// `all` plays every combination; without it each of them is there once. It needs a target of the job `gone` that is down, an alert `Gone`
// that fires, and a target that counts prometheus_http_requests_total.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

import { launch, norn, seriousFaults } from './browser.mjs';

const [pictures, extent] = process.argv.slice(2);
const REQUESTS = 'prometheus_http_requests_total';
const RATE = `sum(rate(${REQUESTS}[1m]))`;
/** More presses of Tab than any page has places to stop at. */
const TABS_MAX = 150;

/** Somebody before the page, with a mouse or without one. */
class Person {
  constructor(page, hasMouse) {
    Object.assign(this, { page, hasMouse });
  }

  async open(path, parameters) {
    await this.page.goto(new URL(`${path}${parameters ? `?${new URLSearchParams(parameters)}` : ''}`, norn).href);
  }

  /** Goes to an element with Tab alone. */
  async reach(locator) {
    await locator.waitFor();
    for (let tabs = 0; tabs < TABS_MAX; tabs += 1) {
      if (await locator.evaluate((element) => element === document.activeElement)) return;
      await this.page.keyboard.press('Tab');
    }
    assert.fail(`Tab does not lead to ${locator}`);
  }

  async press(locator) {
    if (this.hasMouse) return locator.click();
    await this.reach(locator);
    await this.page.keyboard.press('Enter');
  }

  async write(locator, text) {
    if (this.hasMouse) await locator.click();
    else await this.reach(locator);
    await this.page.keyboard.type(text);
  }

  async choose(locator, label) {
    if (this.hasMouse) return locator.selectOption({ label });
    await this.reach(locator);
    await this.page.keyboard.type(label);
  }
}

const TASKS = {
  async 'which target is down, and why'(person, page) {
    await person.open('targets');
    await person.choose(page.getByLabel('State'), 'down');
    await page.getByRole('region', { name: 'gone' }).getByText(/connect/).first().waitFor();
    await page.getByRole('region', { name: 'norn', exact: true }).waitFor({ state: 'detached' });
  },

  async 'what fires, and what its rule sees'(person, page) {
    await person.open('alerts');
    await person.press(page.getByRole('region', { name: 'Gone' }).getByRole('link').first());
    await page.locator('.u-over').waitFor();
  },

  async 'write a query with names completed'(person, page) {
    await person.open('query');
    await page.locator('.cm-content').waitFor();
    await person.write(page.locator('.cm-content'), REQUESTS.slice(0, -3));
    await page.locator('.cm-tooltip-autocomplete li', { hasText: REQUESTS }).first().waitFor();
    await page.keyboard.press('Tab');
    if (person.hasMouse) await person.press(page.getByRole('button', { name: 'Run' }));
    else await page.keyboard.press('Enter');
    await page.locator('tbody tr').filter({ hasText: 'handler' }).first().waitFor();
  },

  async 'which line is the busiest'(person, page) {
    await person.open('query', { 'g0.expr': `rate(${REQUESTS}[1m])`, 'g0.tab': 'graph', 'g0.range_input': '2m' });
    const graph = page.getByRole('application');
    await page.locator('.u-over').waitFor();
    const first = await page.getByRole('group', { name: 'Lines' }).getByRole('button').first().locator('.mono').first().innerText();
    if (person.hasMouse) {
      await page.getByRole('group', { name: 'Lines' }).getByRole('button').first().hover();
      const { x, y, width, height } = await page.locator('.u-over').boundingBox();
      for (let at = 0; at < 10 && !(await page.locator('.tooltip').isVisible()); at += 1) await page.mouse.move(x + width - 3, y + (height * at) / 10);
      await page.locator('.tooltip').waitFor();
    } else {
      await person.reach(graph);
      await page.keyboard.press('End');
      for (let lines = 0; lines < 50 && !(await page.locator('.tooltip').innerText().catch(() => '')).includes(first); lines += 1) await page.keyboard.press('ArrowUp');
      await page.getByRole('status').filter({ hasText: first }).waitFor({ state: 'attached' });
    }
  },

  async 'from a spike to its cause'(person, page) {
    await person.open('query', { 'g0.expr': RATE, 'g0.tab': 'graph', 'g0.range_input': '2m' });
    await page.locator('.u-over').waitFor();
    if (person.hasMouse) {
      const { x, y, width, height } = await page.locator('.u-over').boundingBox();
      await page.mouse.click(x + width - 5, y + height / 2);
    } else {
      await person.reach(page.getByRole('application'));
      await page.keyboard.press('End');
      await page.keyboard.press('Enter');
    }
    await person.press(page.locator('summary', { hasText: 'Series that changed the most' }));
    const changed = page.getByRole('group', { name: 'Series that changed the most' });
    await person.press(changed.getByRole('button', { name: /handler=/ }).first());
    await page.waitForURL((url) => url.searchParams.get('g0.expr').includes('handler='));
  },

  async 'why there is nothing, and what would have a result'(person, page) {
    await person.open('query', { 'g0.expr': `sum(rate(${REQUESTS}[10ms]))` });
    const hint = page.getByRole('button', { name: /^sum\(rate/ });
    await page.getByText('fewer than two samples').waitFor();
    await person.press(hint);
    await page.locator('tbody tr').first().waitFor();
  },

  async 'read times as a colleague elsewhere does'(person, page) {
    await person.open('query', { 'g0.expr': 'vector(1)', 'g0.end_input': '2026-01-02 03:04:05' });
    const time = page.getByLabel('Time', { exact: true });
    assert.equal(await time.inputValue(), '2026-01-02 08:34:05 UTC+5:30');
    await person.press(page.getByRole('button', { name: /change to UTC/ }));
    await page.waitForURL(/tz=utc/);
    assert.equal(await time.inputValue(), '2026-01-02 03:04:05 UTC');
    await person.press(page.getByRole('button', { name: /change to local/ }));
    await page.waitForURL((url) => !url.searchParams.has('tz'));
  },

  async 'save a result for a spreadsheet'(person, page) {
    await person.open('query', { 'g0.expr': REQUESTS });
    const saved = page.waitForEvent('download');
    await person.press(page.getByRole('button', { name: 'Save as CSV' }));
    const text = readFileSync(await (await saved).path(), 'utf8');
    assert.match(text, /^time,__name__,code,handler,instance,job,value\n20\d\d-\d\d-\d\dT/);
  },

  async 'keep the last graph when a query fails'(person, page) {
    await person.open('query', { 'g0.expr': RATE, 'g0.tab': 'graph', 'g0.range_input': '2m' });
    await page.locator('.u-over').waitFor();
    await page.locator('.cm-content').waitFor();
    await person.write(page.locator('.cm-content'), ' + sum(');
    await page.keyboard.press('Enter');
    await page.getByRole('alert').filter({ hasText: 'The query failed' }).waitFor();
    await page.getByText('Below is the last result').waitFor();
    await page.locator('.u-over').waitFor();
  },

  async 'hand over a notebook'(person, page) {
    await person.open('query', { 'g0.expr': RATE, 'g0.tab': 'graph', 'g0.range_input': '2m' });
    await person.press(page.getByRole('button', { name: 'Add text' }));
    await page.getByLabel('Text, as Markdown').waitFor();
    await page.keyboard.type('# Requests\n\nThey **rise** with `norn`.');
    await page.keyboard.press('Control+Enter');
    await page.getByRole('heading', { name: 'Requests' }).waitFor();
    await person.press(page.getByRole('region', { name: 'Text' }).getByRole('button', { name: 'Move up' }));
    await page.locator('section').first().getByRole('heading', { name: 'Requests' }).waitFor();
    const saved = page.waitForEvent('download');
    await person.press(page.getByRole('button', { name: 'Save notebook' }));
    const file = await (await saved).path();
    const text = readFileSync(file, 'utf8');
    assert.match(text, /^# Requests\n\nThey \*\*rise\*\* with `norn`\.\n\n```promql tab=graph&range_input=2m&end_input=\S+\nsum\(/);
    await person.open('query');
    await page.getByLabel("A notebook's file").setInputFiles({ name: 'notebook.md', mimeType: 'text/markdown', buffer: Buffer.from(text) });
    await page.getByRole('heading', { name: 'Requests' }).waitFor();
    await page.locator('.u-over').waitFor();
    assert.match(page.url(), /g1\.end_input=/);
  },
};

const ROUNDS = [1440, 400].flatMap((width) => ['light', 'dark'].flatMap((colorScheme) => [true, false].map((hasMouse) => ({ width, colorScheme, hasMouse }))));
/** Two rounds have each width, each colour scheme, and both ways to use the page. */
const isPlayed = ({ width, colorScheme, hasMouse }) => extent === 'all' || (hasMouse ? width === 1440 && colorScheme === 'light' : width === 400 && colorScheme === 'dark');

const browser = await launch();
for (const { width, colorScheme, hasMouse } of ROUNDS.filter(isPlayed)) {
  const round = `${width} ${colorScheme} ${hasMouse ? 'mouse' : 'keyboard'}`;
  const context = await browser.newContext({ colorScheme, viewport: { width, height: 860 }, timezoneId: 'Asia/Kolkata' });
  context.setDefaultTimeout(120_000);
  for (const [task, play] of Object.entries(TASKS)) {
    const began = performance.now();
    const page = await context.newPage();
    page.on('pageerror', (error) => assert.fail(error));
    await play(new Person(page, hasMouse), page);
    const seconds = ((performance.now() - began) / 1000).toFixed(1);
    if (pictures) await page.screenshot({ path: `${pictures}/${task.replace(/\W+/g, '-')}-${round.replaceAll(' ', '-')}.png`, fullPage: true });
    const wider = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
    assert.ok(wider <= 0, `${task}, ${round}: the page is ${wider} px wider than its window`);
    assert.deepEqual(await seriousFaults(page), [], `${task}, ${round}`);
    console.log(`${round}: ${task}: ${seconds} s`);
    await page.close();
  }
  await context.close();
}
await browser.close();
