// What time a query covers, and how its graph is drawn.

import { Button, NativeSelect, Switch, TextInput } from '@mantine/core';
import { createContext, useContext, useEffect, useState } from 'react';

import { duration, time } from '../format';
import { Notice } from '../parts';
import { DURATION_FAULT, parseDuration, parseTime } from '../times';
import { type Display, type PanelState, stepOf } from './state';
import { isUnit, UNITS } from './units';

/** The ranges that the buttons step through, ms. */
const RANGES = ['1m', '5m', '15m', '30m', '1h', '2h', '6h', '12h', '1d', '2d', '1w', '2w', '4w', '8w', '1y'].map(
  (text) => parseDuration(text)!,
);

const REFRESHES = ['5s', '15s', '30s', '1m', '5m'];
const DISPLAYS: { value: Display; label: string }[] = [
  { value: 'lines', label: 'Lines' },
  { value: 'stacked', label: 'Stacked' },
  { value: 'heatmap', label: 'Heatmap' },
];
const UNIT_CHOICES = [{ value: '', label: 'Unit: auto' }, ...Object.entries(UNITS).map(([value, name]) => ({ value, label: `Unit: ${name}` }))];

interface ControlsProps {
  panel: PanelState;
  onChange: (change: Partial<PanelState>) => void;
}

/** The fields are too narrow for a sentence, so they report what is wrong to the line below them. */
const ReportFault = createContext<(fault: string | null) => void>(() => {});

export function Controls({ panel, onChange }: ControlsProps) {
  const [fault, setFault] = useState<string | null>(null);
  const [wantedMs, stepMs] = [panel.stepMs, stepOf(panel)];
  return (
    <ReportFault value={setFault}>
      <Toolbar panel={panel} onChange={onChange} />
      {fault && <Notice tone="bad" isUrgent>{fault}</Notice>}
      {panel.tab !== 'table' && wantedMs !== null && wantedMs !== stepMs && (
        <p className="aside">
          A resolution of {duration(wantedMs)} gives too {wantedMs < stepMs ? 'many' : 'few'} points in this range, so {duration(stepMs)} is used.
        </p>
      )}
    </ReportFault>
  );
}

function Toolbar({ panel, onChange }: ControlsProps) {
  const isRange = panel.tab !== 'table';
  const shift = (by: number) => {
    const end = (panel.endMs ?? Date.now()) + by * (isRange ? panel.rangeMs / 2 : 300_000);
    onChange({ endMs: end >= Date.now() ? null : Math.round(end / 1000) * 1000 });
  };
  const commitEnd = (text: string) => {
    const endMs = text === '' || text === 'now' ? null : parseTime(text);
    return typeof endMs === 'string' ? endMs : onChange({ endMs });
  };
  const commitStep = (text: string) => {
    const stepMs = text === '' ? null : parseDuration(text);
    return text === '' || stepMs ? onChange({ stepMs }) : DURATION_FAULT;
  };
  return (
    <div className="toolbar controls" style={{ marginBottom: '0.75rem' }}>
      {isRange && <Range panel={panel} onChange={onChange} />}
      <Button.Group>
        <Button variant="default" aria-label="Earlier" onClick={() => shift(-1)}>
          ‹
        </Button>
        <Field label={isRange ? 'End' : 'Time'} value={panel.endMs === null ? '' : time(panel.endMs)} placeholder="now" width={panel.endMs === null ? 190 : 262} onCommit={commitEnd} />
        <Button variant="default" aria-label="Later" onClick={() => shift(1)} disabled={panel.endMs === null}>
          ›
        </Button>
      </Button.Group>
      {panel.endMs !== null && (
        <Button variant="default" onClick={() => onChange({ endMs: null })}>
          Now
        </Button>
      )}
      {isRange && (
        <Field label="Resolution" value={panel.stepMs === null ? '' : duration(panel.stepMs)} placeholder={`auto: ${duration(stepOf(panel))}`} width={110} onCommit={commitStep} />
      )}
      {panel.tab !== 'explain' && panel.endMs === null && <Refresh panel={panel} onChange={onChange} />}
      {panel.tab === 'graph' && (
        <>
          <NativeSelect aria-label="Display" data={DISPLAYS} value={panel.display} onChange={(e) => onChange({ display: e.currentTarget.value as Display })} />
          <NativeSelect aria-label="Unit" w={panel.unit === null ? 124 : undefined} data={UNIT_CHOICES} value={panel.unit ?? ''} onChange={({ currentTarget: { value } }) => onChange({ unit: isUnit(value) ? value : null })} />
          {panel.yMin !== null && <Button variant="default" onClick={() => onChange({ yMin: null })}>Axis from {panel.yMin} ×</Button>}
          <Switch label="Exemplars" checked={panel.hasExemplars} onChange={(e) => onChange({ hasExemplars: e.currentTarget.checked })} style={{ alignSelf: 'center' }} />
        </>
      )}
    </div>
  );
}

function Refresh({ panel, onChange }: ControlsProps) {
  const chosen = panel.refreshMs === null ? '' : duration(panel.refreshMs);
  const choices = [...new Set(['', ...REFRESHES, chosen])].map((value) => ({ value, label: `Refresh: ${value || 'off'}` }));
  return <NativeSelect aria-label="Auto-refresh" data={choices} value={chosen} onChange={(e) => onChange({ refreshMs: parseDuration(e.currentTarget.value) })} />;
}

function Range({ panel, onChange }: ControlsProps) {
  const step = (rangeMs: number | undefined) => rangeMs && onChange({ rangeMs });
  const commit = (text: string) => {
    const rangeMs = parseDuration(text);
    return rangeMs ? onChange({ rangeMs }) : DURATION_FAULT;
  };
  return (
    <Button.Group>
      <Button variant="default" aria-label="Shorter range" onClick={() => step(RANGES.findLast((ms) => ms < panel.rangeMs))}>
        −
      </Button>
      <Field label="Range" value={duration(panel.rangeMs)} width={90} onCommit={commit} />
      <Button variant="default" aria-label="Longer range" onClick={() => step(RANGES.find((ms) => ms > panel.rangeMs))}>
        +
      </Button>
    </Button.Group>
  );
}

/** A text that counts when Enter is pressed or the field is left; `onCommit` returns what is wrong with it. */
function Field(props: { label: string; value: string; placeholder?: string; width: number; onCommit: (text: string) => string | void }) {
  const [text, setText] = useState(props.value);
  const [isBad, setBad] = useState(false);
  const report = useContext(ReportFault);
  const mark = (fault: string | void) => {
    setBad(Boolean(fault));
    report(fault ? `${props.label}: ${fault}` : null);
  };
  useEffect(() => {
    setText(props.value);
    mark();
  }, [props.value]);
  const commit = () => text.trim() !== props.value && mark(props.onCommit(text.trim()));
  return (
    <TextInput
      aria-label={props.label}
      value={text}
      placeholder={props.placeholder ?? ''}
      error={isBad}
      style={{ width: props.width, flexShrink: 1, minWidth: 60 }}
      onChange={(e) => (setText(e.currentTarget.value), mark())}
      onBlur={commit}
      onKeyDown={(e) => e.key === 'Enter' && commit()}
    />
  );
}
