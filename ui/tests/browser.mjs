// The browser of the tests: Debian's Chromium, or the one that CHROMIUM names, without what talks to others.

import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

import { chromium } from 'playwright-core';

export const norn = process.env.NORN_URL ?? 'http://127.0.0.1:9090';

const QUIET = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];

// The first has the same engine, and spends no time on a window of its own.
const DEBIAN = ['/usr/bin/chromium-headless-shell', '/usr/bin/chromium'];

export const launch = () => chromium.launch({ executablePath: process.env.CHROMIUM ?? DEBIAN.find((path) => existsSync(path)), args: QUIET });

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** The faults of accessibility that keep somebody from using the page as it is shown now. */
export async function seriousFaults(page) {
  // Not added as a script: the page's own policy forbids foreign ones.
  if (await page.evaluate(() => !window.axe)) await page.evaluate(axe);
  // Half way between light and dark, a text has too little contrast.
  await page.evaluate(async () => {
    const transitions = document.getAnimations().filter((animation) => animation instanceof CSSTransition);
    await Promise.allSettled(transitions.map((transition) => transition.finished));
  });
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ['violations'] }));
  const isSerious = ({ impact }) => impact === 'serious' || impact === 'critical';
  return violations.filter(isSerious).map(({ impact, id, nodes }) => `${impact} ${id}: ${nodes[0].target.join(' ')}`);
}
