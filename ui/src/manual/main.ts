// The search field of the manual. The server renders the pages, and `crates/program/server/src/manual/page.html` has the elements.

import { excerpt, ManualSearch, type Section } from './search';

const RESULTS_MAX = 20;

const element = <T extends HTMLElement>(id: string) => document.getElementById(id) as T;
const form = element('search-form');
const field = element<HTMLInputElement>('search-field');
const status = element('search-status');
const list = element('search-results');
/** Addresses are relative to this one, so that they work below any prefix of a proxy. */
const contents = element<HTMLAnchorElement>('contents-link').href;

try {
  // The web page's switch for dark colours stores its choice under this key.
  const colours = localStorage.getItem('mantine-color-scheme-value');
  if (colours === 'light' || colours === 'dark') document.documentElement.style.colorScheme = colours;
} catch {
  // A browser that stores nothing has its own colours.
}

let loading: Promise<ManualSearch> | undefined;

async function fetchSearch(): Promise<ManualSearch> {
  const response = await fetch(new URL('sections.json', contents));
  if (!response.ok) throw new Error(`the server answers with status ${response.status}`);
  return new ManualSearch(await response.json());
}

/** Sets only `textContent`, so that neither a question nor a page's text becomes markup. */
function renderResult(section: Section, question: string): HTMLElement {
  const link = document.createElement('a');
  link.href = new URL(`${section.page}#${section.anchor}`, contents).href;
  link.textContent = section.heading === section.title ? section.title : `${section.title} › ${section.heading}`;
  const text = document.createElement('p');
  text.textContent = excerpt(section, question);
  const item = document.createElement('li');
  item.append(link, text);
  return item;
}

/** Shows the results for what the field holds, or the page if it is empty. */
async function showResults() {
  const question = field.value.trim();
  element('search-view').hidden = question === '';
  element('page-view').hidden = question !== '';
  if (question === '') return;
  if (!loading) status.textContent = 'Loading the search…';
  try {
    const search = await (loading ??= fetchSearch());
    if (question !== field.value.trim()) return;
    const sections = search.find(question);
    list.replaceChildren(...sections.slice(0, RESULTS_MAX).map((section) => renderResult(section, question)));
    const count = sections.length > RESULTS_MAX ? `The best ${RESULTS_MAX} of ${sections.length} results` : 'Results';
    status.textContent = sections.length === 0 ? `Nothing was found for “${question}”. Try other words.` : `${count} for “${question}”`;
    scrollTo(0, 0);
  } catch (error) {
    // The next key tries again.
    loading = undefined;
    status.textContent = `The search is not available: ${(error as Error).message}`;
  }
}

/** The question belongs to the entry of the history, so that the Back button returns to the results. */
function restoreQuestion() {
  field.value = history.state?.question ?? '';
  void showResults();
}

field.addEventListener('input', () => void showResults());
form.addEventListener('submit', (event) => {
  event.preventDefault();
  void showResults();
});
list.addEventListener('click', (event) => {
  const link = (event.target as Element).closest('a');
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  history.replaceState({ question: field.value }, '');
  if (link.pathname !== location.pathname) return;
  // A result on this page loads nothing, and the browser scrolls only to a section that is shown.
  field.value = '';
  void showResults();
});
addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.target === field) return;
  event.preventDefault();
  field.focus();
});
addEventListener('popstate', restoreQuestion);
form.hidden = false;
restoreQuestion();
