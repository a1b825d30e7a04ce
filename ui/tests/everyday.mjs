// What the scripts share that need a Norn with the files in everyday/. There, OWN_PORT stands for its port, and CLOSED_PORT for
// one on which nothing listens. Its flags are in `tests/end_to_end/browser.rs`, and CONFIG_FILE is its configuration.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';

import { norn } from './browser.mjs';

export const HOUR_MS = 3_600_000;
export const inHours = (hours) => new Date(Date.now() + hours * HOUR_MS).toISOString();
export const range = (length) => Array.from({ length }, (_, at) => at);
export const open = (page, path, params = {}) => page.goto(`${norn}/${path}?${new URLSearchParams(params)}`);
export const openQuery = (page, panel) => open(page, 'query', Object.entries(panel).map(([name, value]) => [`g0.${name}`, value]));
export const rowsOf = (page, name) => page.getByRole('group', { name, exact: true }).locator('tbody tr');

/** Gets a path below /api/, or posts JSON or a form to it. */
export async function api(path, body) {
  const post = body instanceof URLSearchParams ? { method: 'POST', body } : { method: 'POST', body: JSON.stringify(body), headers: { 'Content-Type': 'application/json' } };
  const response = await fetch(`${norn}/api/${path}`, body && post);
  const text = await response.text();
  assert.ok(response.ok, text);
  return text && JSON.parse(text);
}

export const config = readFileSync(process.env.CONFIG_FILE, 'utf8');

/** Replaces the configuration, and returns whether Norn has taken it. */
export async function reload(text) {
  writeFileSync(process.env.CONFIG_FILE, text);
  return (await fetch(`${norn}/-/reload`, { method: 'POST' })).ok;
}

/** Pushes samples of a gauge. Each is its labels, its value, and its age in ms. */
export function push(name, samples) {
  const nowMs = Date.now();
  const toPoint = ([labels, asDouble, ageMs = 0]) => ({ attributes: Object.entries(labels).map(([key, stringValue]) => ({ key, value: { stringValue } })), timeUnixNano: `${nowMs - ageMs}000000`, asDouble });
  return api('v1/otlp/v1/metrics', { resourceMetrics: [{ scopeMetrics: [{ metrics: [{ name, gauge: { dataPoints: samples.map(toPoint) } }] }] }] });
}

export async function addSilence(labels, comment, startHours = 0) {
  const matchers = Object.entries(labels).map(([name, value]) => ({ name, value, isRegex: false, isEqual: true }));
  return (await api('v2/silences', { matchers, comment, createdBy: 'Ada', startsAt: inHours(startHours), endsAt: inHours(startHours + 3) })).silenceID;
}

/** Waits until an element is within the window. */
export async function seeInWindow(locator) {
  const isInside = (element) => element.getBoundingClientRect().top >= 0 && element.getBoundingClientRect().bottom <= innerHeight;
  await locator.page().waitForFunction(isInside, await locator.elementHandle());
}
