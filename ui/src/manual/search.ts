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

/** The words of a question that say nothing about its subject. "Not" and "no" are missing, since they name symptoms. */
const STOP_WORDS = new Set(
  `a an and any are as at be by can could did do does for from get has have how i if in into is it its me much my of on or our s should so t that
   the their there this to use want was we what when where which who why will with would you your`.split(/\s+/),
);

/** Pages for contributors and about earlier releases have the same words as the user's pages, and rarely the answer. */
const BACKGROUND_PAGES = /^(design\/|formats\/|releasing|earlier-changes|operations\/older-releases)/;

function weighPage(page: string): number {
  if (BACKGROUND_PAGES.test(page)) return 0.3;
  // Whoever describes a symptom should begin here: its sections are short, and link to the rest.
  return page === 'troubleshooting.md' ? 1.5 : 1;
}

function splitWords(text: string): string[] {
  const plain = text.replace(/\bset(ting)?[ -]?up\b/gi, '').replace(/\bcan(no|['’])t\b|n['’]t\b/gi, ' not');
  // An alert's name is found as a whole and by its words.
  return (plain.match(/[\p{L}\p{N}]+/gu) ?? []).flatMap((word) => (/^Norn[A-Z]/.test(word) ? [word, ...word.split(/(?=[A-Z])/)] : word));
}

function toStem(word: string): string | null {
  return STOP_WORDS.has(word.toLowerCase()) ? null : stemmer(word);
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
    const results = this.index.search(question, {
      processTerm: toStem,
      boost: { heading: 3, title: 1.5 },
      boostDocument: (id: number) => weighPage(this.sections[id]!.page),
      // A word that the manual has means itself. Any other may be unfinished or mistyped.
      prefix: (term) => !isKnown(term),
      fuzzy: (term) => term.length > 4 && !isKnown(term) && 0.2,
    });
    return results.map(({ id }) => this.sections[id]!);
  }
}

/** Returns the part of a section that has most words of the question. */
export function excerpt({ text }: Section, question: string): string {
  const stems = splitWords(question).flatMap((word) => toStem(word) ?? []);
  const countStems = (sentence: string) => stems.filter((stem) => sentence.toLowerCase().includes(stem)).length;
  const sentences = text.split(/\n+|(?<=\.) /);
  const counts = sentences.map(countStems);
  const rest = sentences.slice(counts.indexOf(Math.max(...counts))).join(' ');
  return rest.length > EXCERPT_CHARACTERS_MAX ? `${rest.slice(0, EXCERPT_CHARACTERS_MAX).replace(/\s\S*$/, '')} …` : rest;
}
