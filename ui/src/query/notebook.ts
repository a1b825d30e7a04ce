// A notebook as a file: Markdown that reads well anywhere, with each query in a block of its own.

import { type Cell, isText, readPanel, writePanel } from './state';

const BLOCK = /^```promql(?: +(\S*))? *\n([\s\S]*?)\n```$/m;

/** `view` has the parameters that choose clusters. Each query's block gets them. */
export function toMarkdown(cells: Cell[], view: [string, string][]): string {
  const blocks = cells.map((cell) => {
    if (isText(cell)) return cell.text.trim();
    const params = new URLSearchParams();
    writePanel(cell, (name, value) => name !== 'expr' && params.set(name, value));
    for (const [name, value] of view) params.set(name, value);
    return `\`\`\`promql ${params}\n${cell.expr}\n\`\`\``;
  });
  return `${blocks.join('\n\n')}\n`;
}

/** Also returns the parameters of the first query, which choose the clusters for all. */
export function fromMarkdown(markdown: string): { cells: Cell[]; view: URLSearchParams } {
  const cells: Cell[] = [];
  let view: URLSearchParams | undefined;
  let rest = markdown.replace(/\r\n/g, '\n');
  const addText = (text: string) => text.trim() !== '' && cells.push({ text: text.trim() });
  for (let block = BLOCK.exec(rest); block; block = BLOCK.exec(rest)) {
    const [whole, params, expr] = block;
    addText(rest.slice(0, block.index));
    const given = new URLSearchParams(params ?? '');
    view ??= given;
    cells.push(readPanel((name) => (name === 'expr' ? expr! : given.get(name))));
    rest = rest.slice(block.index + whole.length);
  }
  addText(rest);
  return { cells, view: view ?? new URLSearchParams() };
}

/** The same with times that do not move on: what is shown now is shown tomorrow. `shownMs` has the time of each cell's result. */
export function fixed(cells: Cell[], shownMs: ReadonlyMap<number, number | null>): Cell[] {
  return cells.map((cell, at) => (isText(cell) ? cell : { ...cell, endMs: cell.endMs ?? shownMs.get(at) ?? Date.now() }));
}
