// From what was typed into the silence form to the silence that is saved. A field that was not touched keeps its stored value
// exactly: its text may not show all of it, such as the milliseconds of a time or the line breaks of a comment.

import { type Matcher, readMatchers } from '../matchers';
import { DURATION_FAULT, parseDuration, parseTime } from '../times';
import { type Silence, type SilenceDraft, UNTIL_RESOLVED } from './api';

/** The texts of the fields that were touched. The end is given as a time or as a duration, whichever was typed last. */
export interface Typed {
  matchers?: string;
  start?: string;
  end?: { as: 'time' | 'duration'; text: string };
  author?: string;
  comment?: string;
  isUntilResolved?: boolean;
}

export interface Reading {
  /** Each of these four is a text that says what is wrong when it cannot be read. */
  matchers: Matcher[] | string;
  startMs: number | string;
  endMs: number | string;
  /** From the start, or from now once that has passed. */
  durationMs: number | string;
  /** Missing while the form is incomplete. */
  draft?: SilenceDraft;
}

/** A start may have passed while the form was filled in. One that is older than this is a mistake, such as last year's date. */
const START_AGE_MS_MAX = 5 * 60_000;

export function readForm(typed: Typed, edited: Silence | undefined, nowMs: number): Reading {
  const matchers = typed.matchers === undefined ? (edited?.matchers ?? []) : readMatchers(typed.matchers);
  const startMs = readStart(typed.start, edited, nowMs);
  const fromMs = typeof startMs === 'string' ? nowMs : Math.max(startMs, nowMs);
  const endMs = readEnd(typed.end, edited, fromMs);
  const durationMs = typeof endMs === 'string' ? endMs : endMs > fromMs ? endMs - fromMs : fromMs > nowMs ? 'must be after the start' : 'must be in the future';
  const reading = { matchers, startMs, endMs, durationMs };
  const isBlank = [typed.author, typed.comment].some((text) => text?.trim() === '');
  if (isBlank || typeof matchers === 'string' || matchers.length === 0) return reading;
  if (typeof startMs === 'string' || typeof endMs === 'string' || typeof durationMs === 'string') return reading;
  const annotations = typed.isUntilResolved === undefined ? edited?.annotations : { ...edited?.annotations, [UNTIL_RESOLVED]: String(typed.isUntilResolved) };
  const draft = {
    ...(edited && { id: edited.id }),
    ...(annotations && { annotations }),
    matchers,
    startsAt: new Date(startMs).toISOString(),
    endsAt: new Date(endMs).toISOString(),
    createdBy: typed.author?.trim() ?? edited?.createdBy ?? '',
    comment: typed.comment?.trim() ?? edited?.comment ?? '',
  };
  return { ...reading, draft };
}

function readStart(text: string | undefined, edited: Silence | undefined, nowMs: number): number | string {
  if (text === undefined) return edited ? Date.parse(edited.startsAt) : nowMs;
  const startMs = ['', 'now'].includes(text.trim()) ? nowMs : parseTime(text);
  return typeof startMs === 'number' && startMs < nowMs - START_AGE_MS_MAX ? 'that time has passed: type a later one, or now' : startMs;
}

function readEnd(end: Typed['end'], edited: Silence | undefined, fromMs: number): number | string {
  if (!end) return edited ? Date.parse(edited.endsAt) : DURATION_FAULT;
  if (end.as === 'time') return parseTime(end.text);
  const endMs = fromMs + (parseDuration(end.text) ?? NaN);
  return Number.isNaN(new Date(endMs).getTime()) ? DURATION_FAULT : endMs;
}
