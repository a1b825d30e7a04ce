// The filter of the Alerts page: matchers as in a silence, or any part of a label.

import type { Labels } from '../api';
import { type Matcher, readMatchers } from './api';

export interface LabelFilter {
  matches: (labels: Labels) => boolean;
  /** Why a text that looks like matchers is only searched for as it stands. */
  fault?: string;
}

export function readFilter(text: string): LabelFilter {
  const part = text.trim().toLowerCase();
  const hasPart = (labels: Labels) => Object.entries(labels).some(([name, value]) => `${name}=${value}`.toLowerCase().includes(part));
  if (!/=|!~/.test(text)) return { matches: hasPart };
  const matchers = readMatchers(text);
  if (typeof matchers === 'string') return { matches: hasPart, fault: matchers };
  try {
    const tests = matchers.map(compile);
    return { matches: (labels) => hasPart(labels) || tests.every((test) => test(labels)) };
  } catch (error) {
    return { matches: hasPart, fault: (error as SyntaxError).message };
  }
}

function compile({ name, value, isRegex, isEqual }: Matcher): (labels: Labels) => boolean {
  const pattern = isRegex ? new RegExp(`^(?:${value})$`, 's') : null;
  return (labels) => {
    const actual = labels[name] ?? '';
    return (pattern ? pattern.test(actual) : actual === value) === isEqual;
  };
}
