// The filters of all lists: matchers, which hold exactly as they do in a silence, and words, which may be any part of a row.

import { NativeSelect, TextInput } from '@mantine/core';
import type { RE2JS } from 're2js';
import { use, useDeferredValue, useMemo } from 'react';

import type { Labels } from './api';
import { describeNoMatcher, type Matcher, splitMatchers } from './matchers';

type RowTest = (labels: Labels, ...texts: (string | undefined)[]) => boolean;

export interface Filter {
  matchers: Matcher[];
  words: string[];
  /** Words are searched for in the labels and in the texts. */
  hasWords: RowTest;
  /** Tests the matchers and the words. */
  matches: RowTest;
  fault: string | undefined;
}

/** The server's dialect of regular expressions is not the browser's. Few filters have one, so it is loaded for the first. */
let patterns: Promise<{ RE2JS: typeof RE2JS }> | undefined;
const loadPatterns = () => (patterns ??= import('re2js'));

export function useFilter(typed: string): Filter {
  const text = useDeferredValue(typed);
  const parts = useMemo(() => splitMatchers(text), [text]);
  const engine = parts.matchers.some(({ isRegex }) => isRegex) ? use(loadPatterns()).RE2JS : undefined;
  return useMemo(() => compileFilter(parts.matchers, parts.words, engine), [parts, engine]);
}

function compileFilter(matchers: Matcher[], words: string[], engine: typeof RE2JS | undefined): Filter {
  let tests: ((labels: Labels) => boolean)[];
  try {
    tests = matchers.map(({ name, value, isRegex, isEqual }) => {
      const pattern = isRegex ? engine?.compile(value, engine.DOTALL) : undefined;
      const isValue = (actual: string) => (pattern ? pattern.testExact(actual) : actual === value);
      return (labels) => isValue(Object.hasOwn(labels, name) ? labels[name]! : '') === isEqual;
    });
  } catch (error) {
    return { matchers: [], words, hasWords: () => false, matches: () => false, fault: (error as Error).message };
  }
  const wanted = words.map((word) => word.toLowerCase());
  const hasWords: RowTest = (labels, ...texts) => {
    if (wanted.length === 0) return true;
    const described = [...Object.entries(labels).map(([name, value]) => `${name}="${value}"`), ...texts].join('\n').toLowerCase();
    return wanted.every((word) => described.includes(word));
  };
  const matches: RowTest = (labels, ...texts) => tests.every((test) => test(labels)) && hasWords(labels, ...texts);
  const broken = words.find((word) => /^\w+(=|!=|!~)/.test(word));
  return { matchers, words, hasWords, matches, fault: broken && describeNoMatcher(broken) };
}

interface FieldProps {
  value: string;
  onChange: (value: string) => void;
}

export function FilterField({ value, onChange, filter, example }: FieldProps & { filter: Filter; example: string }) {
  return <TextInput label="Filter" placeholder={example} value={value} error={filter.fault} onChange={(e) => onChange(e.currentTarget.value)} className="grow" maw={520} autoCapitalize="off" />;
}

/** Chooses one value or all. A link may have chosen another value, or several, and the field then shows that. */
export function FilterSelect({ label, value, onChange, choices }: FieldProps & { label: string; choices: (string | { value: string; label: string })[] }) {
  const known = [{ value: '', label: 'all' }, ...choices.map((choice) => (typeof choice === 'string' ? { value: choice, label: choice } : choice))];
  const data = known.some((choice) => choice.value === value) ? known : [...known, { value, label: value }];
  return <NativeSelect label={label} data={data} value={value} onChange={(e) => onChange(e.currentTarget.value)} />;
}

/** Returns whether a value passes what a `FilterSelect` has chosen. */
export function isChosen(value: string, chosen: string): boolean {
  return chosen === '' || chosen === value || chosen.split(',').includes(value);
}
