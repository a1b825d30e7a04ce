// One group of alerts: a line that sums it up, and its alerts once it is unfolded.

import { useState } from 'react';
import { Link } from 'react-router';

import { ago, count, duration } from '../format';
import { type Column, DataTable, LabelList, Long, Pill } from '../parts';
import { silenceLink } from './api';
import type { Knowledge } from './knowledge';
import { Notified } from './notified';
import { type AlertGroup, bySeverity, severityRank, type Triaged } from './triage';

/** How many alerts of a group are shown at first. */
const ROWS = 10;
/** How many severities a line names. */
const SEVERITIES_MAX = 4;

/** A link in a sentence, without the punctuation after it. */
const LINK = /(https?:\/\/[^\s<>"]*[^\s<>".,;:!?)\]'])/;
/** How many characters of a link are shown. */
const LINK_CHARS_MAX = 48;

/** The first `length` characters of a text, with its links. A link that is cut still leads to its whole address. */
function withLinks(text: string, length: number) {
  let start = 0;
  return text.split(LINK).map((part, at) => {
    const shown = part.slice(0, Math.max(0, length - start));
    start += part.length;
    if (at % 2 === 0 || shown === '') return shown;
    return (
      <a key={start} href={part} title={part} target="_blank" rel="noreferrer">
        {shown.length > LINK_CHARS_MAX ? `${shown.slice(0, LINK_CHARS_MAX)}…` : shown}
      </a>
    );
  });
}

/** An annotation; one that is a link, such as runbook_url, by its name. */
function annotation(name: string, text: string) {
  if (!/^https?:\/\/\S+$/.test(text)) return <Long text={text} show={withLinks} />;
  return (
    <a href={text} target="_blank" rel="noreferrer">
      {name}
    </a>
  );
}

const COLUMNS: Column<Triaged>[] = [
  { title: 'Labels', cell: (alert) => <LabelList labels={alert.labels} without={['alertname']} /> },
  {
    title: 'State',
    cell: (alert) => (
      <>
        <Pill tone={alert.state === 'firing' ? 'bad' : 'warn'}>{alert.state}</Pill>
        {alert.keepFiringSince && <div className="aside">kept firing; the condition ended {ago(alert.keepFiringSince)}</div>}
      </>
    ),
    sort: (alert) => alert.rank,
  },
  { title: 'Active since', isNumber: true, cell: (alert) => ago(alert.activeAt ?? ''), sort: (alert) => Date.parse(alert.activeAt ?? '') },
  { title: 'Annotations', cell: (alert) => Object.entries(alert.annotations).map(([name, text]) => <div key={name} className="annotation">{annotation(name, text)}</div>) },
  { title: 'Value', isNumber: true, cell: (alert) => alert.value && String(Number(alert.value.replace('Inf', 'Infinity'))), sort: (alert) => Number(alert.value) },
];

/** Who was notified, and a way to silence it. */
function notifiedColumn(knowledge: Knowledge): Column<Triaged> {
  return {
    title: 'Notifications',
    cell: (alert) => (
      <>
        {alert.state === 'firing' && <Notified labels={alert.labels} knowledge={knowledge} />}
        <Link to={silenceLink(alert.labels)}>Silence</Link>
      </>
    ),
  };
}

export function severityTone(severity: string): 'bad' | 'warn' | '' {
  const rank = severityRank(severity);
  return rank <= severityRank('error') ? 'bad' : rank <= severityRank('warning') ? 'warn' : '';
}

/** `isOpenAtFirst` holds until somebody folds or unfolds the group. */
export function Group({ of, knowledge, isOpenAtFirst }: { of: AlertGroup; knowledge: Knowledge | undefined; isOpenAtFirst: boolean }) {
  const [chosen, setChosen] = useState<boolean | null>(null);
  const isOpen = chosen ?? isOpenAtFirst;
  const { name, source, alerts } = of;
  const number = (isCounted: (alert: Triaged) => boolean) => alerts.filter(isCounted).length;
  const undelivered = number((alert) => alert.isUndelivered);
  const counts = { firing: number(({ state }) => state === 'firing'), suppressed: number((alert) => alert.isSuppressed), pending: number(({ state }) => state !== 'firing') };
  const summary = Object.entries(counts).flatMap(([state, many]) => (many > 0 ? [`${count(many)} ${state}`] : []));
  return (
    <section className="card alert-group" aria-label={name}>
      <h2>
        <button type="button" aria-expanded={isOpen} onClick={() => setChosen(!isOpen)}>
          <span className="name">{name || 'Alerts without a name'}</span>
          {undelivered > 0 && <Pill tone="bad">{count(undelivered)} undelivered</Pill>}
          {source?.rule.health === 'err' && <Pill tone="bad">rule failing</Pill>}
          {bySeverity(alerts).slice(0, SEVERITIES_MAX).map(([severity]) => severity && <Pill key={severity} tone={severityTone(severity)}>{severity}</Pill>)}
          <span className="aside">{[...summary, source ? `group ${source.group.name}` : 'sent to the Alertmanager'].join(', ')}</span>
        </button>
      </h2>
      {isOpen && source && (
        <div>
          <Link className="mono" to={`/query?${new URLSearchParams({ 'g0.expr': source.rule.query, 'g0.tab': 'graph' })}`}>
            {source.rule.query}
          </Link>{' '}
          {source.rule.duration ? <span className="label">for {duration(source.rule.duration * 1000)}</span> : null}
        </div>
      )}
      {isOpen && (
        <DataTable label={`Alerts of ${name}`} rows={alerts} rowsAtFirst={ROWS} columns={knowledge ? [...COLUMNS, notifiedColumn(knowledge)] : COLUMNS} id={(alert) => JSON.stringify(alert.labels)} />
      )}
    </section>
  );
}
