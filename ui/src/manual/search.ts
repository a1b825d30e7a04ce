// Ranks the sections of the manual for a few words or a whole question.

import MiniSearch from 'minisearch';
import { stemmer } from 'stemmer';

/** A heading with its text, as `/docs/sections.json` lists it. */
export interface Section {
  /** The page's path below `docs/`. */
  page: string;
  title: string;
  anchor: string;
  heading: string;
  text: string;
}

const EXCERPT_CHARACTERS_MAX = 220;
/** Each further result from a page loses by this factor, so that one page does not fill the screen. */
const SAME_PAGE_FACTOR = 0.85;

/** The words of a question that say nothing about its subject. "Not" and "no" are missing, since they name symptoms. */
const STOP_WORDS = new Set(
  `a an and any are as at be by can could did do does for from get has have how i if in into is it its me much my of on or our s should so t that
   the their there this to use want was we what when where which who why will with would you your`.split(/\s+/),
);

/** Words that fit a question on any subject. They weigh little, but still tell "change the configuration" from "check" it. */
const WEAK_STEMS = new Set('add change configure create enable find make need norn return run see send set show support work'.split(' ').map(stemmer));

/** Words that people type, each with the manual's word for the same thing. */
const SYNONYMS = new Map(
  Object.entries({
    auth: 'authentication',
    config: 'configuration',
    cpu: 'cores',
    datasource: 'source',
    decommission: 'remove',
    downgrade: 'rollback',
    k8s: 'kubernetes',
    lag: 'behind',
    multitenancy: 'tenancy',
    oom: 'OOMKilled',
    otel: 'OpenTelemetry',
    pvc: 'volume',
    ram: 'memory',
    reject: 'refuse',
    snapshot: 'backup',
    ssl: 'TLS',
    ui: 'web',
    validate: 'check',
  }).map(([typed, written]) => [stemmer(typed), stemmer(written)]),
);

/** Pages for contributors and about earlier releases have the same words as the user's pages, and rarely the answer. */
const BACKGROUND_PAGES = /^(design\/|formats\/|releasing|earlier-changes|operations\/older-releases)/;

function weighPage(page: string): number {
  if (BACKGROUND_PAGES.test(page)) return 0.2;
  // Whoever describes a symptom should begin here: its sections are short, and link to the rest.
  return page === 'troubleshooting.md' ? 1.5 : 1;
}

/** A page's opening section says the most usual thing about its subject, and the others go into details. */
function weighSection({ page, title, heading }: Section): number {
  return weighPage(page) * (heading === title ? 1.3 : 1);
}

function splitWords(text: string): string[] {
  const plain = text.replace(/\bset(ting)?[ -]?up\b|\bhttps?:/gi, '').replace(/\bcan(no|['’])t\b|n['’]t\b/gi, ' not');
  // An alert's name is found as a whole and by its words.
  return (plain.match(/[\p{L}\p{N}]+/gu) ?? []).flatMap((word) => (/^Norn[A-Z]/.test(word) ? [word, ...word.split(/(?=[A-Z])/)] : word));
}

function toStem(word: string): string | null {
  const lower = word.toLowerCase();
  if (STOP_WORDS.has(lower)) return null;
  // The stemmer takes "HTTPS" for a plural.
  return lower === 'https' ? lower : stemmer(lower);
}

/** Returns the stems of a question's words and of their synonyms. */
function toStems(question: string): string[] {
  const stems = splitWords(question).flatMap((word) => toStem(word) ?? []);
  return [...new Set(stems.flatMap((stem) => [stem, SYNONYMS.get(stem) ?? stem]))];
}

/** The whole word is indexed too, so that it is found while it is typed beyond its stem. */
function toTerms(word: string): string[] | null {
  const stem = toStem(word);
  return stem === null ? null : [...new Set([stem, word.toLowerCase()])];
}

export class ManualSearch {
  private readonly index = new MiniSearch({ fields: ['heading', 'title', 'text'], tokenize: splitWords, processTerm: toTerms });

  constructor(private readonly sections: Section[]) {
    this.index.addAll(sections.map((section, id) => ({ ...section, id })));
  }

  /** Returns the sections that have any word of the question, the best first. */
  find(question: string): Section[] {
    const isKnown = (term: string) => this.index.search(term, { processTerm: (same) => same }).length > 0;
    const results = this.index.search(toStems(question).join(' '), {
      processTerm: (same) => same,
      boost: { heading: 3, title: 1.5 },
      boostDocument: (id: number) => weighSection(this.sections[id]!),
      boostTerm: (term) => (WEAK_STEMS.has(term) ? 0.3 : 1),
      // A word that the manual has means itself. Any other may be unfinished or mistyped.
      prefix: (term) => !isKnown(term),
      fuzzy: (term) => term.length > 4 && !isKnown(term) && 0.2,
    });
    const factors = new Map<string, number>();
    for (const result of results) {
      const { page } = this.sections[result.id]!;
      const factor = factors.get(page) ?? 1;
      result.score *= factor;
      factors.set(page, factor * SAME_PAGE_FACTOR);
    }
    results.sort((a, b) => b.score - a.score);
    return results.map(({ id }) => this.sections[id]!);
  }
}

/** Returns the part of a section that has most words of the question. */
export function excerpt({ text }: Section, question: string): string {
  const stems = toStems(question);
  const countStems = (sentence: string) => stems.filter((stem) => sentence.toLowerCase().includes(stem)).length;
  const sentences = text.split(/\n+|(?<=\.) /);
  const counts = sentences.map(countStems);
  const rest = sentences.slice(counts.indexOf(Math.max(...counts))).join(' ');
  return rest.length > EXCERPT_CHARACTERS_MAX ? `${rest.slice(0, EXCERPT_CHARACTERS_MAX).replace(/\s\S*$/, '')} …` : rest;
}
