// The metrics of a shop with 24 pods over the last 20 minutes, pushed by OTLP. The pods of one node go bad for three minutes.

import assert from 'node:assert/strict';

export const STEP_S = 15;
const STEPS = 80;
const BAD_STEPS = { first: 52, last: 63 };
const BOUNDS = [0.031_25, 0.0625, 0.125, 0.25, 0.5, 1, 2];
const USUAL = [0.15, 0.4, 0.3, 0.12, 0.03, 0, 0, 0];
const SLOW = [0, 0, 0.05, 0.1, 0.2, 0.4, 0.25, 0];

/** A generator of numbers from 0 to 1 that repeats for the same seed. */
function dice(seed) {
  let state = seed;
  return () => (state = (state * 48_271) % 2_147_483_647) / 2_147_483_647;
}

/** Returns the times of the data and of its spike, in seconds. They are multiples of the step, as the points of a graph are. */
export function timesNow() {
  const end = Math.floor(Date.now() / 1000 / STEP_S) * STEP_S;
  const start = end - (STEPS - 1) * STEP_S;
  return { start, end, firstBad: start + BAD_STEPS.first * STEP_S, lastBad: start + BAD_STEPS.last * STEP_S };
}

/** Pushes the metrics to a Norn; without `badNode`, nothing happens in them. */
export async function pushShop(url, { start }, badNode, seed = 7) {
  const random = dice(seed);
  const [requests, memory, native, classic] = [[], [], [], []];
  for (let pod = 0; pod < 24; pod += 1) {
    const labels = { app: 'shop', pod: `pod-${pod}`, node: `n${pod % 4}`, service: ['cart', 'search', 'checkout'][Math.floor(pod / 8)] };
    const attributes = Object.entries(labels).map(([key, stringValue]) => ({ key, value: { stringValue } }));
    const size = 200 + 200 * random();
    const buckets = USUAL.map(() => 0);
    for (let step = 0; step < STEPS; step += 1) {
      const isBad = labels.node === badNode && step >= BAD_STEPS.first && step <= BAD_STEPS.last;
      const served = size * (0.8 + 0.4 * random()) * (isBad ? 4 : 1);
      (isBad ? SLOW : USUAL).forEach((share, at) => (buckets[at] += Math.round(served * share * (0.8 + 0.4 * random()))));
      const count = buckets.reduce((sum, one) => sum + one, 0);
      const sum = buckets.reduce((total, one, at) => total + one * 0.75 * (BOUNDS[at] ?? 4), 0);
      const point = { attributes, timeUnixNano: `${start + step * STEP_S}000000000` };
      requests.push({ ...point, asDouble: count });
      memory.push({ ...point, asDouble: Math.round(2 ** 28 * (1 + 0.1 * random())) });
      native.push({ ...point, count, sum, scale: 0, positive: { offset: -6, bucketCounts: [...buckets] } });
      classic.push({ ...point, count, sum, explicitBounds: BOUNDS, bucketCounts: [...buckets] });
    }
  }
  const cumulative = { aggregationTemporality: 2 };
  const metrics = [
    { name: 'shop_requests_total', sum: { ...cumulative, isMonotonic: true, dataPoints: requests } },
    { name: 'shop_memory_bytes', gauge: { dataPoints: memory } },
    { name: 'shop_latency_seconds', exponentialHistogram: { ...cumulative, dataPoints: native } },
    { name: 'shop_wait_seconds', histogram: { ...cumulative, dataPoints: classic } },
  ];
  const body = JSON.stringify({ resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  const response = await fetch(`${url}/api/v1/otlp/v1/metrics`, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body });
  assert.deepEqual([response.status, await response.json()], [200, {}]);
}

/** A time in seconds as the query page's address has it. */
export const written = (seconds) => new Date(seconds * 1000).toISOString().slice(0, 19).replace('T', ' ');

/** The path of the query page with a graph of all the data. */
export function graphPath({ start, end }, expr, more = {}) {
  const panel = { expr, tab: 'graph', range_input: `${end - start}s`, end_input: written(end), step_input: STEP_S, ...more };
  return `query?${new URLSearchParams([...Object.entries(panel).map(([name, value]) => [`g0.${name}`, value]), ['tz', 'utc']])}`;
}

/** Clicks on the graph of `graphPath` at a time in seconds, and at a share of its height from above. */
export async function clickAt(page, { start, end }, seconds, depth = 0.5) {
  const plot = page.locator('.u-over');
  // The plot is replaced when it is drawn again, so it is found and measured in one step.
  const size = await page.waitForFunction(() => {
    const box = document.querySelector('.u-over')?.getBoundingClientRect();
    return box?.width > 0 && { width: box.width, height: box.height };
  });
  const { width, height } = await size.jsonValue();
  await plot.click({ position: { x: (width * (seconds - start)) / (end - start), y: height * depth } });
  await page.waitForURL((url) => url.searchParams.get('g0.changed_at') === written(seconds));
}
