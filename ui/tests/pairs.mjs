// Pushes as both servers of an HA pair, and sees which of them is elected. Needs a Norn that no pair has sent to.
//
//   NORN_URL=http://127.0.0.1:9090 npm run pairs [-- /tmp/pictures]

import assert from 'node:assert/strict';

import { norn, play } from './browser.mjs';

async function push(replica) {
  const attributes = Object.entries({ cluster: 'eu', __replica__: replica }).map(([key, stringValue]) => ({ key, value: { stringValue } }));
  const metrics = [{ name: 'paired', gauge: { dataPoints: [{ attributes, timeUnixNano: `${Date.now()}000000`, asDouble: 1 }] } }];
  const body = JSON.stringify({ resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  const response = await fetch(`${norn}/api/v1/otlp/v1/metrics`, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body });
  assert.ok(response.ok, await response.text());
}

await play({
  async 'see which replica is elected'(page, look) {
    await page.goto(`${norn}/ha-pairs`);
    await page.getByText('No HA pair has sent samples').waitFor();
    await push('prometheus-0');
    await push('prometheus-1');
    const rows = page.getByRole('group', { name: 'HA pairs' }).locator('tbody tr');
    await rows.first().waitFor();
    assert.match((await rows.allInnerTexts()).join('\n'), /^eu\s+prometheus-0\s+20\d\d-\d\d-\d\d \S+ UTC\S*\s+(just now|\S+ ago)$/);
    await look('pairs');
  },
});
