// Label matchers as people type and paste them, for every filter and form.

import type { Labels } from './api';
import { labelName, quoted } from './format';

export interface Matcher {
  name: string;
  value: string;
  isRegex: boolean;
  isEqual: boolean;
}

export function matcherText({ name, value, isRegex, isEqual }: Matcher): string {
  return `${labelName(name)}${isRegex ? (isEqual ? '=~' : '!~') : isEqual ? '=' : '!='}${quoted(value)}`;
}

export const matchersText = (matchers: Matcher[]) => matchers.map(matcherText).join(', ');

/** Matchers that select what has exactly these labels. */
export function matchersOf(labels: Labels): Matcher[] {
  return Object.entries(labels).map(([name, value]) => ({ name, value, isRegex: false, isEqual: true }));
}

// Phones and chats make curly quotes of straight ones.
const QUOTED = /"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`|[“„][^“”]*[“”]|‘[^’]*’/.source;
const PLAIN_NAME = /[^\s"'`=!~,{}?]+/.source;
const PLAIN_VALUE = /(?![“„‘~])[^\s"'`,{}=]*(?=[\s,}]|$)/.source;
/** A matcher, or else a word. Commas, spaces and braces stand between them. */
const TOKEN = new RegExp(`(${QUOTED}|${PLAIN_NAME})\\s*(=~|!~|!=|=)(?:\\s*(${QUOTED})|\\s*(?!\\s)(${PLAIN_VALUE}))|${QUOTED}|[^\\s,{}]+`, 'gs');
const IS_QUOTED = new RegExp(`^(?:${QUOTED})$`, 's');
const ESCAPES: Record<string, string> = { n: '\n', r: '\r', t: '\t' };

/** Any other backslash stays, as in Alertmanager, so that `"db\d+"` means what it seems to. */
function unquote(text: string): string {
  if (!IS_QUOTED.test(text)) return text;
  if (text.startsWith('`')) return text.slice(1, -1);
  return text.slice(1, -1).replace(/\\(?:u([\da-f]{4})|([nrt\\"']))/g, (_, code?: string, letter = '') => (code ? String.fromCodePoint(parseInt(code, 16)) : (ESCAPES[letter] ?? letter)));
}

/** Divides a text into its matchers and its other words. */
export function splitMatchers(text: string): { matchers: Matcher[]; words: string[] } {
  const matchers: Matcher[] = [];
  const words: string[] = [];
  for (const [whole, name, sign, inQuotes, plain] of text.matchAll(TOKEN)) {
    if (name && sign) matchers.push({ name: unquote(name), value: unquote(inQuotes ?? plain ?? ''), isRegex: sign.endsWith('~'), isEqual: !sign.startsWith('!') });
    else words.push(unquote(whole));
  }
  return { matchers, words };
}

export function describeNoMatcher(word: string): string {
  return `${word.slice(0, 40)} is not a matcher: type name="value", with the operator =, !=, =~ or !~`;
}

/** Reads a text that has only matchers; or says what is wrong. */
export function readMatchers(text: string): Matcher[] | string {
  const { matchers, words } = splitMatchers(text);
  return words[0] === undefined ? matchers : describeNoMatcher(words[0]);
}
