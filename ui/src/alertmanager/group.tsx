// One group of alerts: a line that sums it up, and its alerts once it is unfolded.

import { useState } from 'react';
import { Link } from 'react-router';

import { useAddressField } from '../address';
import { isAlarm, RunbookLink } from '../alarms';
import { LinkThere } from '../clusters/elsewhere';
import type { Filter } from '../filter';
import { ago, count, duration } from '../format';
import { type Column, DataTable, LabelList, Long, More, Pill } from '../parts';
import { HeldAlert } from '../rules/held';
import { Acknowledge } from './acknowledge';
import { silenceLink } from './api';
import { Timeline } from './history';
import type { Knowledge } from './knowledge';
import { Notified } from './notified';
import { ruleLink } from './source';
import { type AlertGroup, bySeverity, clusterName, type RuleSource, severityRank, type Triaged } from './triage';

/** How many alerts of a group are shown at first. */
const ROWS = 10;
/** How many severities a line names. */
const SEVERITIES_MAX = 4;
/** How many clusters a line names. */
const CLUSTERS_MAX = 4;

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

const isOfAlarm = ({ source }: Triaged) => source !== undefined && isAlarm(source.rule);

/** All annotations, the summary first. */
function annotations(alert: Triaged) {
  const sorted = Object.entries(alert.annotations).toSorted(([a], [b]) => Number(b === 'summary') - Number(a === 'summary'));
  return sorted.map(([name, text]) => (
    <div key={name} className="annotation">
      {name === 'runbook_url' && isOfAlarm(alert) ? <RunbookLink name={alert.labels.alertname ?? ''} /> : annotation(name, text)}
    </div>
  ));
}

const COLUMNS: Column<Triaged>[] = [
  { title: 'Labels', cell: (alert) => <LabelList labels={alert.labels} without={['alertname']} /> },
  { title: 'Annotations', cell: annotations },
  {
    title: 'State',
    cell: (alert) => (
      <>
        <Pill tone={alert.state === 'firing' ? 'bad' : 'warn'}>{alert.state}</Pill>
        {alert.keepFiringSince && <div className="aside">kept firing; the condition ended {ago(alert.keepFiringSince)}</div>}
        <HeldAlert hold={alert.held} />
      </>
    ),
    sort: (alert) => alert.rank,
  },
  { title: 'Active since', isNumber: true, cell: (alert) => ago(alert.activeAt ?? ''), sort: (alert) => Date.parse(alert.activeAt ?? '') },
  { title: 'Value', isNumber: true, cell: (alert) => !isOfAlarm(alert) && alert.value && String(Number(alert.value.replace('Inf', 'Infinity'))), sort: (alert) => Number(alert.value.replace('Inf', 'Infinity')) },
];

/** The cluster of an alert, and the graph that its rule saw there. */
const CLUSTER_COLUMN: Column<Triaged> = {
  title: 'Cluster',
  cell: (alert) =>
    !alert.source || isOfAlarm(alert) ? (
      clusterName(alert)
    ) : (
      <Link className="nowrap" to={ruleLink(alert.source.group, alert.source.rule)} title="The graph as this cluster's rule sees it">
        {clusterName(alert) || 'unknown'}
      </Link>
    ),
  sort: clusterName,
};

/** Who was notified, and a way to silence it. A silence works only in the cluster that notifies. */
function Notifications({ alert, knowledge }: { alert: Triaged; knowledge: Knowledge | undefined }) {
  const cluster = alert.source?.group.cluster;
  const link = silenceLink(alert.labels);
  return (
    <>
      {knowledge && (!alert.isRemote || alert.known) && (
        <>
          {alert.state === 'firing' && <Notified name={alert.labels.alertname ?? ''} known={alert.known} knowledge={knowledge} />}
          <div className="actions">
            {alert.known?.status.silencedBy.length === 0 && <Acknowledge alert={alert.known} />}
            <Link to={link}>Silence</Link>
          </div>
        </>
      )}
      {alert.isDeliveryUnknown && <Pill>delivery unknown</Pill>}
      {alert.isRemote && cluster && (
        <div>
          <LinkThere cluster={cluster} path={link}>
            Go to {cluster.name} to silence
          </LinkThere>
        </div>
      )}
    </>
  );
}

/** Each expression of a rule once: clusters may differ in it. */
function Expressions({ sources }: { sources: RuleSource[] }) {
  const distinct = new Map(sources.filter(({ rule }) => !isAlarm(rule)).toReversed().map((source) => [`${source.rule.duration} ${source.rule.query}`, source]));
  return [...distinct].map(([key, { group, rule }]) => (
    <div key={key}>
      <Link className="mono" to={ruleLink(group, rule)}>
        {rule.query}
      </Link>{' '}
      {rule.duration ? <span className="label">for {duration(rule.duration * 1000)}</span> : null}
    </div>
  ));
}

function inClusters(alerts: Triaged[]): string[] {
  const names = [...new Set(alerts.map(clusterName))].filter(Boolean).toSorted();
  if (names.length === 0) return [];
  const rest = names.length - CLUSTERS_MAX;
  return [`in ${names.slice(0, CLUSTERS_MAX).join(', ')}${rest > 0 ? ` and ${count(rest)} more` : ''}`];
}

export function severityTone(severity: string): 'bad' | 'warn' | '' {
  const rank = severityRank(severity);
  return rank <= severityRank('error') ? 'bad' : rank <= severityRank('warning') ? 'warn' : '';
}

interface GroupProps {
  of: AlertGroup;
  knowledge: Knowledge | undefined;
  /** Whether there are several clusters. */
  areMany: boolean;
  /** It holds until somebody folds or unfolds the group. */
  isOpenAtFirst: boolean;
  filter: Filter;
}

export function Group({ of, knowledge, areMany, isOpenAtFirst, filter }: GroupProps) {
  const [range, setRange] = useState('7d');
  const [chosen, setChosen] = useAddressField(`open.${of.key}`);
  const isOpen = chosen === '' ? isOpenAtFirst : chosen === '1';
  const { name, sources, alerts } = of;
  const notifications: Column<Triaged> = { title: 'Notifications', cell: (alert) => <Notifications alert={alert} knowledge={knowledge} /> };
  const columns = [...(areMany ? [CLUSTER_COLUMN] : []), ...COLUMNS, ...(knowledge || areMany ? [notifications] : [])];
  const number = (isCounted: (alert: Triaged) => boolean) => alerts.filter(isCounted).length;
  const undelivered = number((alert) => alert.isUndelivered);
  const counts = { firing: number(({ state }) => state === 'firing'), held: number(({ held }) => held !== undefined), suppressed: number((alert) => alert.isSuppressed), pending: number(({ state }) => state !== 'firing'), 'more not loaded': of.omitted.firing + of.omitted.pending };
  const summary = Object.entries(counts).flatMap(([state, many]) => (many > 0 ? [`${count(many)} ${state}`] : []));
  const origin = !sources[0] ? 'sent to the Alertmanager' : isAlarm(sources[0].rule) ? 'built-in alarm' : `group ${sources[0].group.name}`;
  return (
    <section className="card alert-group" aria-label={name}>
      <h2>
        <button type="button" aria-expanded={isOpen} onClick={() => setChosen(isOpen ? '0' : '1')}>
          <span className="name">{name || 'Alerts without a name'}</span>
          {undelivered > 0 && <Pill tone="bad">{count(undelivered)} undelivered</Pill>}
          {sources.some(({ rule }) => rule.health === 'err') && <Pill tone="bad">rule failing</Pill>}
          {bySeverity(alerts).slice(0, SEVERITIES_MAX).map(([severity]) => severity && <Pill key={severity} tone={severityTone(severity)}>{severity}</Pill>)}
          <span className="aside">{[[summary.join(', '), ...(areMany ? inClusters(alerts) : [])].join(' '), origin].join(areMany ? '; ' : ', ')}</span>
        </button>
      </h2>
      {isOpen && <Expressions sources={[...new Set(alerts.flatMap(({ source }) => source ?? []))]} />}
      {isOpen && <DataTable label={`Alerts of ${name}`} rows={alerts} rowsAtFirst={ROWS} columns={columns} id={(alert) => JSON.stringify([clusterName(alert), alert.labels])} />}
      {isOpen && sources.some(({ rule }) => !isAlarm(rule)) && (
        <More title="When it fired before">
          {() => <Timeline name={name} filter={filter} range={range} onRange={setRange} intervalMs={Math.max(...sources.map(({ group }) => group.interval * 1000))} />}
        </More>
      )}
    </section>
  );
}
