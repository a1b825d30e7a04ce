// Opens every page of a running Norn in Chromium, in light and dark: no page may log an error or have a serious fault of
// accessibility. With a directory as argument it leaves a picture of each there.
//
//   NORN_URL=http://127.0.0.1:9090 npm run pages [-- /tmp/pictures]

import { launch, norn, seriousFaults } from './browser.mjs';

const pictures = process.argv[2];

const query = (tab, expr, more = {}) =>
  `query?${new URLSearchParams({ 'g0.expr': expr, 'g0.tab': tab, 'g0.range_input': '10m', ...more })}`;
const requests = 'sum by (handler) (rate(prometheus_http_requests_total[1m]))';
const PAGES = {
  empty: 'query',
  table: query('table', '{__name__=~"norn_.+"}'),
  graph: query('graph', requests),
  stacked: query('graph', requests, { 'g0.display_mode': 'stacked' }),
  exemplars: query('graph', requests, { 'g0.show_exemplars': '1' }),
  explain: query('explain', requests),
  refused: query('table', 'sum(rate('),
  queries: 'queries',
  cardinality: 'cardinality?metric=prometheus_http_requests_total',
  limits: 'limits',
  usage: 'usage',
  targets: 'targets',
  discovery: 'service-discovery',
  pairs: 'ha-pairs',
  rules: 'rules',
  alerts: 'alerts',
  silences: 'silences',
  clusters: 'clusters',
  cluster: 'cluster',
  blocks: 'blocks',
  status: 'status',
  flags: 'flags',
  config: 'config',
};
// The browser itself reports what the server refuses on purpose, and that there is no Alertmanager.
const EXPECTED = { refused: /status of 400/, alerts: /status of 404/, rules: /status of 404/, silences: /status of 404/ };

const browser = await launch();
let faults = 0;
const fault = (...what) => {
  faults += 1;
  console.log(...what);
};
const context = await browser.newContext({ viewport: { width: 1280, height: 860 } });
context.setDefaultTimeout(120_000);
for (const [name, path] of Object.entries(PAGES)) {
  const page = await context.newPage();
  page.on('pageerror', (error) => fault(name, error.message));
  page.on('console', (message) => {
    const text = message.text();
    if (['error', 'warning'].includes(message.type()) && !EXPECTED[name]?.test(text)) fault(name, text);
  });
  await page.goto(`${norn}/${path}`);
  await page.waitForSelector('h1');
  await page.waitForFunction(() => !document.querySelector('[role=status].empty') && !document.body.innerText.includes('Running…'));
  if (name === 'graph' || name === 'stacked') await page.waitForSelector('.u-over');
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme });
    await page.waitForSelector(`html[data-mantine-color-scheme=${colorScheme}]`);
    if (pictures) await page.screenshot({ path: `${pictures}/${name}-${colorScheme}.png` });
    for (const line of await seriousFaults(page)) fault(name, colorScheme, line);
  }
  await page.close();
}
await browser.close();
console.log(`${Object.keys(PAGES).length} views, twice: ${faults} faults`);
process.exit(faults > 0 ? 1 : 0);
