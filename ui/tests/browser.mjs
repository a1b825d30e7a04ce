// The browser of the tests: Debian's Chromium, or the one that CHROMIUM names, without what talks to others.

import assert from 'node:assert/strict';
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

/** Checks the page as it is shown, on a phone and on a desk: it must fit its window. Leaves pictures if a directory is given. */
export async function lookAt(page, name, pictures) {
  for (const width of [400, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    await page.waitForFunction(() => {
      const plot = document.querySelector('.uplot');
      const hasSettled = document.getAnimations().length === 0 && (!plot || Math.abs(plot.offsetWidth - plot.parentElement.clientWidth) <= 1);
      return hasSettled && document.documentElement.scrollWidth <= innerWidth;
    });
    if (pictures) await page.screenshot({ path: `${pictures}/${name}-${width}.png`, fullPage: width === 400 });
  }
  assert.deepEqual(await seriousFaults(page), [], name);
}

/** Plays each step on a page of its own. Arguments of the script: a directory for pictures, and a part of the steps' names. */
export async function play(steps, devices = { desktop: { viewport: { width: 1440, height: 900 } } }) {
  const [pictures, only = ''] = process.argv.slice(2);
  const browser = await launch();
  for (const [device, options] of Object.entries(devices)) {
    const context = await browser.newContext(options);
    context.setDefaultTimeout(120_000);
    for (const [name, step] of Object.entries(steps).filter(([what]) => what.includes(only))) {
      const began = performance.now();
      const page = await context.newPage();
      page.on('pageerror', (error) => assert.fail(error));
      const look = Object.keys(devices).length === 1 ? lookAt : (...view) => lookOnDevice(device, ...view);
      await step(page, (view) => look(page, view, pictures), device);
      console.log(`${device}: ${name}: ${((performance.now() - began) / 1000).toFixed(1)} s`);
      await page.close();
    }
    await context.close();
  }
  await browser.close();
}

/** Checks the page as `lookAt` does, in the window that it has. */
async function lookOnDevice(device, page, name, pictures) {
  await page.waitForFunction(() => document.getAnimations().length === 0 && document.documentElement.scrollWidth <= innerWidth);
  if (pictures) await page.screenshot({ path: `${pictures}/${name}-${device}.png` });
  assert.deepEqual(await seriousFaults(page), [], name);
}

/** Plays all steps on a desktop and then on a phone, in a zone that is not UTC. A step's third argument names the device. */
export function playOnBothDevices(steps) {
  const timezoneId = 'Asia/Kolkata';
  return play(steps, { desktop: { viewport: { width: 1440, height: 900 }, timezoneId }, phone: { viewport: { width: 390, height: 664 }, hasTouch: true, timezoneId } });
}
