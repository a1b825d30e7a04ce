// Plans a silence and edits silences: only what was touched may change. Then filters alerts. Needs a Norn that runs an Alertmanager.
//
//   NORN_URL=http://127.0.0.1:9090 npm run planned -- [directory for screenshots]

import assert from 'node:assert/strict';

import { launch, norn, seriousFaults } from './browser.mjs';

const HOUR_MS = 3_600_000;
const pictures = process.argv[2];
const inHours = (hours) => new Date(Date.now() + hours * HOUR_MS).toISOString();

async function api(path, body) {
  const post = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) };
  const response = await fetch(`${norn}/api/v2/${path}`, body && post);
  const text = await response.text();
  assert.ok(response.ok, text);
  return text && JSON.parse(text);
}

async function stored(id) {
  const { updatedAt, ...silence } = await api(`silence/${id}`);
  return silence;
}

const browser = await launch();
const context = await browser.newContext({ viewport: { width: 1440, height: 860 }, timezoneId: 'Asia/Kolkata' });
context.setDefaultTimeout(60_000);
const page = await context.newPage();
page.on('pageerror', (error) => assert.fail(error));
const field = (label) => page.getByLabel(label, { exact: true });

/** Fills in fields of the form at an address, saves, and returns the stored silence. */
async function save(query, texts) {
  await page.goto(`${norn}/silences?${query}`);
  for (const [label, text] of Object.entries(texts)) await field(label).fill(text);
  const [response] = await Promise.all([page.waitForResponse((one) => one.request().method() === 'POST' && one.url().endsWith('/silences')), page.keyboard.press('Enter')]);
  return stored((await response.json()).silenceID);
}

// Pending and active silences, with what a text field cannot hold.
for (const startsAt of [inHours(72), inHours(0)]) {
  const matchers = [{ name: 'job', value: 'a\tb', isRegex: false }];
  const posted = { matchers, startsAt, endsAt: inHours(74), createdBy: ' Ada ', comment: 'two\nlines', annotations: { ticket: '7' } };
  const before = await stored((await api('silences', posted)).silenceID);
  assert.deepEqual(await save(`edit=${before.id}`, { Comment: 'new disks' }), { ...before, comment: 'new disks' });
  await api('silences', before);
  assert.deepEqual(await save(`edit=${before.id}`, { 'Your name': 'Bob' }), { ...before, createdBy: 'Bob' });
}

const planned = await save('filter=job="db"', { Start: '2099-01-02 03:00', Duration: '90m', 'Your name': 'Ada', Comment: 'upgrade' });
assert.deepEqual([planned.status.state, planned.startsAt, planned.endsAt], ['pending', '2099-01-01T21:30:00.000Z', '2099-01-01T23:00:00.000Z']);
const edit = `edit=${planned.id}`;
const longer = { ...planned, endsAt: '2099-01-02T00:30:00.000Z' };
assert.deepEqual(await save(edit, { Duration: '3h' }), longer);
const earlier = { ...longer, startsAt: '2099-01-01T20:00:00.000Z' };
assert.deepEqual(await save(edit, { Start: '2099-01-01 20:00 UTC' }), earlier);
assert.deepEqual(await save(edit, { End: '2099-01-02 04:30' }), { ...earlier, endsAt: planned.endsAt });

await page.goto(`${norn}/silences?${edit}`);
const row = await page.getByRole('row').filter({ hasText: 'upgrade' }).innerText();
assert.match(row, /2099-01-02 01:30:00 UTC\+5:30.*2099-01-02 04:30:00 UTC\+5:30/s);
assert.equal(await field('Duration').inputValue(), '3h');
assert.deepEqual(await seriousFaults(page), []);
await field('Start').fill('2099-02-01');
await page.getByText('must be after the start').waitFor();
assert.ok(await page.getByRole('button', { name: 'Save', exact: true }).isDisabled());
for (const width of [400, 1440]) {
  await page.setViewportSize({ width, height: 860 });
  await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth && document.getAnimations().length === 0);
  if (pictures) await page.screenshot({ path: `${pictures}/planned-${width}.png`, fullPage: true });
}

await api('alerts', ['page', 'pager', 'ticket'].map((severity) => ({ labels: { alertname: `Is-${severity}`, severity, team: 'db' } })));
await page.goto(`${norn}/alerts`);
await page.getByText('Is-ticket').waitFor();
for (const [text, expected] of [
  ['severity="page"', ['Is-page']],
  ['severity="none"', []],
  ['{team="db", severity!="page"}', ['Is-pager', 'Is-ticket']],
  ['severity=~"page|ticket"', ['Is-page', 'Is-ticket']],
  ['team=db pag', ['Is-page', 'Is-pager']],
  ['TICK', ['Is-ticket']],
  ['severity=~"("', []],
]) {
  await field('Filter').fill(text);
  const isShown = (names) => String([...document.querySelectorAll('.alert-group .name')].map((name) => name.textContent).toSorted()) === String(names);
  await page.waitForFunction(isShown, expected);
}
await page.getByText('missing closing )').waitFor();
await browser.close();
