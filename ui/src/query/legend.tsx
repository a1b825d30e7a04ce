// The names of a graph's lines, the largest first, and which of them are drawn.

import { NativeSelect, TextInput } from '@mantine/core';
import { useState } from 'react';

import { useFilter } from '../filter';
import { count, plural } from '../format';
import { colourOf, dashOf, type Line } from './lines';
import type { Choice } from './state';
import { precise } from './units';

const CHOICES = [5, 10, 50, 200, 1000];
/** How many names are listed; a word finds the others. */
const NAMES_MAX = 200;

export function drawnOf(lines: Line[], { most, only }: Choice): Line[] {
  const named = lines.filter((line) => only.includes(line.name));
  return named.length > 0 ? named : lines.slice(0, most);
}

interface LegendProps {
  lines: Line[];
  choice: Choice;
  onChoose: (choice: Choice) => void;
  /** The step whose values are shown. */
  step: number;
  isDark: boolean;
  onLift: (line: Line | null) => void;
}

export function Legend({ lines, choice, onChoose, step, isDark, onLift }: LegendProps) {
  const [text, setText] = useState('');
  const drawn = new Set(drawnOf(lines, choice));
  const filter = useFilter(text);
  const found = lines.filter((line) => filter.matches(line.labels, line.name));
  const toggle = (name: string) => onChoose({ ...choice, only: choice.only.includes(name) ? choice.only.filter((other) => other !== name) : [...choice.only, name] });
  const left = lines.length - drawn.size;
  return (
    <>
      {lines.length > CHOICES[0]! && (
        <div className="toolbar" style={{ margin: '0.5rem 0' }}>
          <NativeSelect
            label="Lines drawn"
            value={String(choice.most)}
            onChange={(e) => onChoose({ most: Number(e.currentTarget.value), only: [] })}
            data={[...new Set([...CHOICES, choice.most])].map((most) => ({ value: String(most), label: `the ${count(most)} largest` }))}
          />
          <TextInput className="grow" label="Find a line" placeholder="matchers, or words of its name" error={filter.fault} value={text} onChange={(e) => setText(e.currentTarget.value)} />
          <span style={{ paddingBottom: 8 }}>{left > 0 ? `${count(left)} of ${plural(lines.length, 'line')} left out` : `all ${count(lines.length)} drawn`}</span>
        </div>
      )}
      <div className="series-list" role="group" aria-label="Lines" tabIndex={0} onMouseLeave={() => onLift(null)}>
        {found.slice(0, NAMES_MAX).map((line) => (
          <button
            key={line.name}
            type="button"
            aria-pressed={drawn.has(line)}
            onClick={() => toggle(line.name)}
            onMouseEnter={() => onLift(line)}
            onFocus={() => onLift(line)}
          >
            <Swatch line={line} isDark={isDark} />
            <span className="mono">{line.name}</span>
            <span className="value mono">{precise(line, step)}</span>
          </button>
        ))}
        {found.length > NAMES_MAX && <div>{count(found.length - NAMES_MAX)} smaller ones are not listed; find them by a word.</div>}
      </div>
    </>
  );
}

/** How a line looks in the graph. */
export function Swatch({ line, isDark }: { line: Line; isDark: boolean }) {
  return (
    <svg width="22" height="8" aria-hidden="true" style={{ flexShrink: 0 }}>
      <line x1="0" x2="22" y1="4" y2="4" stroke={colourOf(line, isDark)} strokeWidth="3" strokeDasharray={dashOf(line)?.join(' ')} />
    </svg>
  );
}
