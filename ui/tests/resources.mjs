// Finds out why a rule and two monitors of the namespace shop do nothing. tests/end_to_end/rejected_resources.rs creates them.
//
//   NORN_URL=http://127.0.0.1:9090 npm run resources [-- /tmp/pictures]

import assert from 'node:assert/strict';

import { norn, play } from './browser.mjs';

const findNotice = (page) => page.getByRole('note').filter({ hasText: '1 resource is rejected' });

await play({
  async 'see the typo beside the rules that still run'(page, look) {
    for (const path of ['alerts', 'rules']) {
      await page.goto(`${norn}/${path}`);
      assert.match(await findNotice(page).innerText(), /PrometheusRule shop\/rules .* rule "Second": could not parse/);
      await page.getByText('Good', { exact: true }).first().waitFor();
      await look(`rejected-${path}`);
    }
  },

  async 'see the rejected monitor, and the one that matches nothing'(page, look) {
    for (const path of ['targets', 'service-discovery']) {
      await page.goto(`${norn}/${path}`);
      assert.match(await findNotice(page).innerText(), /ServiceMonitor shop\/guarded .* secretNamespaces/);
      assert.match(await page.getByRole('region', { name: 'Jobs without targets' }).innerText(), /serviceMonitor\/shop\/empty\/0 has no target.* selector/);
      await look(`rejected-${path}`);
    }
  },
});
