// The query page: one query or a notebook of several with texts between them, all of it in the address bar.

import { Button } from '@mantine/core';
import { type ChangeEvent, useMemo, useRef, useState } from 'react';
import { useSearchParams } from 'react-router';

import { chooseClusters, readClusters } from '../clusters/choice';
import { standpoint, STANDPOINT_PARAMETERS } from '../clusters/standpoint';
import { Page } from '../parts';
import { copy, save } from '../query/export';
import { fixed, fromMarkdown, toMarkdown } from '../query/notebook';
import { Panel } from '../query/panel';
import { Prose } from '../query/prose';
import { type Cell, FRESH, isText, readCells, writeCells } from '../query/state';

export default function QueryPage() {
  const [params, setParams] = useSearchParams();
  const cells = useMemo(() => readCells(params), [params]);
  const [shownMs] = useState(() => new Map<number, number | null>());
  const set = (next: Cell[], view = Object.entries(standpoint())) => setParams([...writeCells(next), ...view]);
  const change = (at: number, part: Partial<Cell>) => set(current().map((old, index) => (index === at ? { ...old, ...part } : old)));
  const actions = (at: number) => (
    <>
      {at > 0 && (
        <Button size="compact-sm" variant="default" onClick={() => set(raised(current(), at))}>
          Move up
        </Button>
      )}
      {cells.length > 1 && (
        <Button size="compact-sm" variant="default" onClick={() => set(current().filter((_, index) => index !== at))}>
          Remove
        </Button>
      )}
    </>
  );
  return (
    <Page title="Query">
      {cells.map((cell, at) =>
        isText(cell) ? (
          <Prose key={at} text={cell.text} onChange={(text) => change(at, { text })}>
            {actions(at)}
          </Prose>
        ) : (
          <Panel key={at} panel={cell} hasFocus={cells.length === 1 || cell.expr === ''} onChange={(part) => change(at, part)} onShown={(ms) => void shownMs.set(at, ms)}>
            {actions(at)}
          </Panel>
        ),
      )}
      <Notebook shownMs={shownMs} onChange={set} />
    </Page>
  );
}

/** The cells as the address has them now. Leaving a text changes it, and the click that did so comes before React has drawn that. */
function current(): Cell[] {
  return readCells(new URLSearchParams(location.search));
}

/** Returns those of the parameters that choose what queries read. */
function pickView(params: URLSearchParams): [string, string][] {
  return [...params].filter(([name]) => name === 'clusters' || STANDPOINT_PARAMETERS.includes(name));
}

function raised(cells: Cell[], at: number): Cell[] {
  const [cell, before] = [cells[at]!, cells[at - 1]!];
  return [...cells.slice(0, at - 1), cell, before, ...cells.slice(at + 1)];
}

/** Adds to the page, and hands it on: as a link or as a file, both with times that stay. */
function Notebook({ shownMs, onChange }: { shownMs: ReadonlyMap<number, number | null>; onChange: (cells: Cell[], view?: [string, string][]) => void }) {
  const [said, setSaid] = useState('');
  const file = useRef<HTMLInputElement>(null);
  const share = () => {
    const address = new URL(location.href);
    const params = writeCells(fixed(current(), shownMs));
    for (const name of ['tz', 'clusters', ...STANDPOINT_PARAMETERS]) {
      const value = address.searchParams.get(name);
      if (value) params.set(name, value);
    }
    address.search = String(params);
    copy(address.href).then(() => setSaid('Copied, with the times that are shown now.'), (error: Error) => setSaid(`Not copied: ${error.message}`));
  };
  const open = async (event: ChangeEvent<HTMLInputElement>) => {
    const chosen = event.currentTarget.files?.[0];
    if (!chosen) return;
    const { cells, view } = fromMarkdown(await chosen.text());
    // Otherwise the browser would not report the same file again.
    file.current!.value = '';
    setSaid(cells.length === 0 ? `${chosen.name} is empty` : '');
    if (cells.length === 0) return;
    onChange(cells, pickView(view));
    chooseClusters(readClusters(view));
  };
  return (
    <div className="actions">
      <Button variant="default" onClick={() => onChange([...current(), FRESH])}>
        Add panel
      </Button>
      <Button variant="default" onClick={() => onChange([...current(), { text: '' }])}>
        Add text
      </Button>
      <span className="grow" />
      <Button variant="default" onClick={share}>
        Copy link
      </Button>
      <Button variant="default" onClick={() => save('notebook.md', 'text/markdown', toMarkdown(fixed(current(), shownMs), pickView(new URLSearchParams(location.search))))}>
        Save notebook
      </Button>
      <Button variant="default" onClick={() => file.current?.click()}>
        Open notebook
      </Button>
      <input ref={file} type="file" accept=".md,text/markdown" hidden aria-label="A notebook's file" onChange={open} />
      <span role="status">{said}</span>
    </div>
  );
}
