// Checks selectors before they are dropped: what each team would save, and who would lose series.

import { Button, Textarea } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useState } from 'react';

import { ask } from '../api';
import { ago, count, time } from '../format';
import { Answered, Card, DataTable, Notice, Yaml } from '../parts';
import { brief } from '../query/units';

export interface Read {
  lastRead: string;
  reader: string;
  tenant?: string;
}

export interface ReadingRule {
  file: string;
  group: string;
  name: string;
  type: string;
}

export interface DropEntry {
  match: string;
  reason: string;
}

interface Checked {
  since?: string;
  teamLabel: string;
  teams: { team: string; series: number; samplesPerSecond: number }[];
  rules: (ReadingRule & { metrics: string[] })[];
  readers: (Read & { metrics: string[] })[];
  unknown: string[];
  notes: string[];
}

interface CutProps {
  proposed: DropEntry[];
  clusters: string | undefined;
  within: string;
}

export function Cut({ proposed, clusters, within }: CutProps) {
  const [text, setText] = useState(() => proposed.map((entry) => entry.match).join('\n'));
  const selectors = text.split('\n').map((line) => line.trim()).filter(Boolean);
  const [asked, setAsked] = useState({ text: '', atMs: 0 });
  const isAsked = asked.text === text && selectors.length > 0;
  const checked = useQuery({
    queryKey: ['check of a cut', asked, clusters, within],
    queryFn: ({ signal }) => ask<Checked>('status/usage/check', { 'match[]': selectors, clusters, within }, { signal, method: 'POST' }),
    enabled: isAsked,
    refetchOnWindowFocus: false,
  });
  const reasons = new Map(proposed.map((entry) => [entry.match, entry.reason]));
  // JSON's strings are YAML too.
  const entries = selectors.map((one) => `    - {match: ${JSON.stringify(one)}, reason: ${JSON.stringify(reasons.get(one) ?? '')}}\n`);
  return (
    <Card title="Drop series" aside="This page changes nothing: put the entries into the configuration, each with a reason, and reload">
      <Textarea
        label="Selectors, one on each line"
        description="At first, those of the unread metrics"
        classNames={{ input: 'mono' }}
        rows={6}
        value={text}
        onChange={(e) => setText(e.currentTarget.value)}
      />
      <p>
        <Button disabled={selectors.length === 0} onClick={() => setAsked({ text, atMs: Date.now() })}>
          Check
        </Button>
      </p>
      {isAsked && <Answered of={checked}>{(result) => <CheckResult of={result} />}</Answered>}
      {selectors.length > 0 && <Yaml of={`norn:\n  dropped_series:\n${entries.join('')}`} label="Entries for the configuration" />}
    </Card>
  );
}

function CheckResult({ of }: { of: Checked }) {
  const losers = [
    ...of.rules.map((rule) => ({ who: `${rule.type} rule ${rule.name}`, where: `group ${rule.group} in ${rule.file}`, metrics: rule.metrics })),
    ...of.readers.map((read) => ({ who: read.reader, where: `last read ${ago(read.lastRead)}`, metrics: read.metrics })),
  ];
  return (
    <div className="rows">
      {losers.length > 0 ? (
        <Notice tone="bad" title="These would lose series">
          <DataTable
            label="Rules and readers that would lose series"
            rows={losers}
            id={(_, at) => String(at)}
            columns={[
              { title: 'Reader', cell: (one) => one.who },
              { title: 'Details', cell: (one) => one.where },
              { title: 'Metrics', cell: (one) => <span className="mono">{one.metrics.join(', ')}</span> },
            ]}
          />
        </Notice>
      ) : (
        <Notice tone="plain" title="Nobody is known to read these series">
          {of.since ? `Readers before ${time(Date.parse(of.since))} are unknown.` : 'Only rules are known.'}
        </Notice>
      )}
      {of.unknown.map((cause) => (
        <Notice key={cause} tone="warn" title="There may be more readers">
          {cause}
        </Notice>
      ))}
      {of.notes.map((note) => (
        <Notice key={note} tone="plain">
          {note}
        </Notice>
      ))}
      <DataTable
        label="Savings by team"
        rows={of.teams}
        id={(one) => one.team}
        columns={[
          { title: 'Team', cell: (one) => one.team || `(without ${of.teamLabel})`, sort: (one) => one.team },
          { title: 'Series saved', isNumber: true, cell: (one) => count(one.series), sort: (one) => one.series },
          { title: 'Samples saved a second', isNumber: true, cell: (one) => brief(one.samplesPerSecond, 'none'), sort: (one) => one.samplesPerSecond },
        ]}
      />
    </div>
  );
}
