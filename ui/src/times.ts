// Times and durations as people type them, for every field and link.

import { zone } from './zone';

const DAY_MS = 86_400_000;
const UNITS_MS = [365 * DAY_MS, 7 * DAY_MS, DAY_MS, 3_600_000, 60_000, 1000, 1];
const DURATION = new RegExp(`^${['y', 'w', 'd', 'h', 'm(?:in)?', 's', 'ms'].map((unit) => `(?:(\\d+(?:\\.\\d+)?)\\s*${unit}\\s*)?`).join('')}$`);

export const DURATION_FAULT = 'type a duration such as 30m, 1.5h or 2d12h';

/** Reads `1h30m` or `1.5h`; null when it is no duration, or 0. */
export function parseDuration(text: string): number | null {
  const match = DURATION.exec(text.trim());
  const total = Math.round(UNITS_MS.reduce((sum, size, at) => sum + Number(match?.[at + 1] ?? 0) * size, 0));
  return total > 0 ? total : null;
}

const TIME = /^(?:(\d{4})-(\d\d?)-(\d\d?)(?:[\sT]+|$))?(?:(\d\d?):(\d\d)(?::(\d\d)(\.\d+)?)?\s*(.*))?$/i;
const TIME_FAULT = 'type a time such as 9:00, 2026-12-24 09:30 or 2026-12-24 09:30 UTC+1';
const OFFSET = /^(?:UTC|GMT|Z)?(?:([+-])(\d\d?)(?::?([0-5]\d))?)?$/i;
const OFFSET_HOURS_MAX = 14;
/** Abbreviations with a single meaning, as hours east of UTC. CST, IST and BST have several. */
const ABBREVIATIONS = new Map(Object.entries({ WET: 0, WEST: 1, CET: 1, CEST: 2, EET: 2, EEST: 3, JST: 9, EST: -5, EDT: -4, MST: -7, MDT: -6, PST: -8, PDT: -7 }));

/** Returns how far a zone's clocks are ahead of UTC at a time, ms; NaN if there is no such zone. The empty name is the browser's. */
function findOffset(name: string, ms: number): number {
  if (name === '') return -new Date(ms).getTimezoneOffset() * 60_000;
  const [isOffset, sign, hours = 0, minutes = 0] = OFFSET.exec(name) ?? [];
  if (isOffset) return Number(hours) > OFFSET_HOURS_MAX ? NaN : (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000;
  if (!name.includes('/')) return (ABBREVIATIONS.get(name.toUpperCase()) ?? NaN) * 3_600_000;
  try {
    const parts = new Intl.DateTimeFormat('en', { timeZone: name, timeZoneName: 'longOffset' }).formatToParts(ms);
    return findOffset(parts.find(({ type }) => type === 'timeZoneName')!.value, ms);
  } catch {
    return NaN;
  }
}

/** Reads a time, or says what is wrong. Without a date it is today's, and without a zone it is in the one that is shown. */
export function parseTime(text: string, usualZone = zone() === 'utc' ? 'UTC' : ''): number | string {
  const [isTime, year, month, day, hours = 0, minutes = 0, seconds = 0, fraction = 0, typedZone] = TIME.exec(text.trim()) ?? [];
  if (!isTime) return TIME_FAULT;
  const name = typedZone || usualZone;
  const today = new Date(Date.now() + findOffset(name, Date.now()));
  if (Number.isNaN(today.getTime())) return `${name} is no known zone: type one such as UTC, UTC+1 or Europe/Berlin`;
  const date = year ? `${year}-${month!.padStart(2, '0')}-${day!.padStart(2, '0')}` : today.toISOString().slice(0, 10);
  const written = `${date}T${[hours, minutes, seconds].map((part) => String(part).padStart(2, '0')).join(':')}`;
  const onClock = new Date(`${written}Z`);
  // The browser would take 30 February for a day in March.
  if (!onClock.toJSON()?.startsWith(written)) return `${written.replace('T', ' ')} does not exist: ${TIME_FAULT}`;
  const clockMs = onClock.getTime() + Math.round(Number(fraction) * 1000);
  const ms = clockMs - findOffset(name, clockMs - findOffset(name, clockMs));
  return ms + findOffset(name, ms) === clockMs ? ms : 'the clocks skip that time: type an earlier or a later one';
}
