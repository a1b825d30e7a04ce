// Chooses the clusters that the whole page is about. It stands in the header where there is more than one.

import { Button } from '@mantine/core';
import { type FocusEvent, type KeyboardEvent, useRef, useState } from 'react';
import { Link, useSearchParams } from 'react-router';

import { Pill } from '../parts';
import { chooseClusters, useChosenClusters } from './choice';
import type { KnownCluster } from './known';
import { STANDPOINT_PARAMETERS } from './standpoint';

/** How many names the button shows. */
const NAMES_MAX = 2;

/** Stands in place of the chooser while the query page takes the view of one cluster, and ends that. */
export function Standpoint({ name }: { name: string }) {
  const [params, setParams] = useSearchParams();
  const end = () => setParams([...params].filter(([parameter]) => !STANDPOINT_PARAMETERS.includes(parameter)));
  return (
    <div className="chooser">
      <Button variant="default" size="compact-sm" onClick={end} title={`Queries read and match as the rules of ${name} do. Press to query as usual.`}>
        <span className="chosen-clusters">As {name} sees it</span>
        <span aria-hidden="true">&nbsp;×</span>
      </Button>
    </div>
  );
}

export function Chooser({ all }: { all: KnownCluster[] }) {
  const [isOpen, setIsOpen] = useState(false);
  const chosen = useChosenClusters();
  const button = useRef<HTMLButtonElement>(null);
  const known = new Map(all.map((cluster) => [cluster.name, cluster]));
  // A link may name one that is not there: it is shown, so that it can be taken out.
  const names = [...new Set([...known.keys(), ...chosen])];
  const away = all.filter(({ name, fault }) => fault && (chosen.length === 0 || chosen.includes(name)));
  const toggle = (name: string) => {
    const isAsked = (one: string) => (one === name ? !chosen.includes(name) : chosen.includes(one));
    chooseClusters(names.filter(isAsked));
  };
  const close = (event: KeyboardEvent) => {
    if (event.key !== 'Escape') return;
    setIsOpen(false);
    button.current?.focus();
  };
  const leave = (event: FocusEvent) => {
    if (!event.currentTarget.contains(event.relatedTarget)) setIsOpen(false);
  };
  const rest = chosen.length - NAMES_MAX;
  const text = chosen.length === 0 ? 'All clusters' : chosen.slice(0, NAMES_MAX).join(', ') + (rest > 0 ? ` and ${rest} more` : '');
  return (
    <div className="chooser" onKeyDown={close} onBlur={leave}>
      <Button ref={button} variant="default" size="compact-sm" aria-expanded={isOpen} onClick={() => setIsOpen(!isOpen)} title="Clusters to query">
        <span className="chosen-clusters">{text}</span>
        {away.length > 0 && <span className="away-count">{away.length} away</span>}
        <span aria-hidden="true">&nbsp;▾</span>
      </Button>
      {isOpen && (
        // It takes the focus where a click hits no field, and so stays open.
        <div className="card chooser-list" tabIndex={-1}>
          <fieldset>
            <legend>Ask only these clusters, on all pages</legend>
            {names.map((name) => (
              <label key={name}>
                <input type="checkbox" checked={chosen.includes(name)} onChange={() => toggle(name)} />
                <span>{name}</span>
                {!known.has(name) && <Pill tone="bad">not known here</Pill>}
                {known.get(name)?.fault && <Pill tone="bad">does not answer</Pill>}
              </label>
            ))}
          </fieldset>
          <div className="actions">
            <Button size="compact-sm" variant="default" disabled={chosen.length === 0} onClick={() => chooseClusters([])}>
              Ask all
            </Button>
            <Link to="/clusters" onClick={() => setIsOpen(false)}>
              More about them
            </Link>
          </div>
        </div>
      )}
    </div>
  );
}
