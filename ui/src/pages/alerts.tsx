// The alerts that are pending or firing, with the rules that raised them, and who was notified; and rules that could not be
// evaluated.

import { Button, SegmentedControl, TextInput } from '@mantine/core';
import { useState } from 'react';
import { Link, useSearchParams } from 'react-router';

import { isMissing, type KnownAlert, type Plan, type Silence, silenceLink, useV2 } from '../alertmanager/api';
import { readFilter } from '../alertmanager/filter';
import { findKnown, type Knowledge, Notified } from '../alertmanager/notified';
import { type Alert, type Rule, type RuleGroup, useApi } from '../api';
import { ago, duration, plural } from '../format';
import { Answered, Card, type Column, DataTable, Empty, Fault, LabelList, Notice, Page, Pill } from '../parts';

const EVERY_MS = 5000;

type State = 'all' | 'firing' | 'pending';
const STATES: { value: State; label: string }[] = [
  { value: 'all', label: 'All' },
  { value: 'firing', label: 'Firing' },
  { value: 'pending', label: 'Pending' },
];

interface Raised {
  group: RuleGroup;
  rule: Rule;
  alerts: Alert[];
}

export default function AlertsPage() {
  const [text, setText] = useState('');
  const [state, setState] = useState<State>('all');
  const answer = useApi<{ groups: RuleGroup[] }>('rules', { type: 'alert' }, EVERY_MS);
  const { knowledge, error } = useKnowledge();
  const [params, setParams] = useSearchParams();
  const receiver = params.get('receiver');
  const isReceived = (alert: Alert) =>
    !receiver || !knowledge || findKnown(knowledge, alert.labels)?.receivers.some(({ name }) => name === receiver);
  const filter = readFilter(text);
  const isMeant = (alert: Alert) => (state === 'all' || alert.state === state) && isReceived(alert) && filter.matches(alert.labels);
  return (
    <Page title="Alerts">
      <Answered of={answer}>
        {({ groups }) => {
          const rules = groups.flatMap((group) => group.rules.map((rule) => ({ group, rule, alerts: rule.alerts ?? [] })));
          const posted = othersOf(knowledge, rules);
          const others = posted.filter(isMeant);
          if (rules.length === 0 && posted.length === 0) {
            return (
              <Empty title="There is no alerting rule">
                Name files with rules under rule_files, and Alertmanagers that are told under alerting.
              </Empty>
            );
          }
          const raised = rules.filter(({ alerts }) => alerts.length > 0);
          const shown = raised.map((one) => ({ ...one, alerts: one.alerts.filter(isMeant) })).filter(({ alerts }) => alerts.length > 0);
          return (
            <>
              <Blind rules={rules} />
              {error ? <Fault error={error} title="Who was notified is not known" /> : null}
              {raised.length === 0 && posted.length === 0 ? (
                <Quiet rules={rules} />
              ) : (
                <>
                  <div className="toolbar">
                    <TextInput label="Filter" placeholder='severity="page", or part of a label' value={text} onChange={(e) => setText(e.currentTarget.value)} className="grow" maw={420} />
                    <SegmentedControl aria-label="State" data={STATES} value={state} onChange={(value) => setState(value as State)} />
                    {receiver && (
                      <Button variant="default" onClick={() => setParams({})}>
                        Only of receiver {receiver} ×
                      </Button>
                    )}
                  </div>
                  {shown.length + others.length === 0 && <Empty title="No alert matches">{filter.fault}</Empty>}
                  {shown.sort(byUrgency).map((one) => (
                    <RaisedAlerts key={`${one.group.file} ${one.group.name} ${one.rule.name} ${one.rule.query}`} {...one} knowledge={knowledge} />
                  ))}
                  {knowledge && others.length > 0 && (
                    <Card title="From other programs" aside={plural(others.length, 'alert')}>
                      <DataTable label="Alerts from other programs" rows={others} columns={[NAME, ...COLUMNS, notifiedColumn(knowledge)]} id={(alert) => JSON.stringify(alert.labels)} />
                    </Card>
                  )}
                </>
              )}
            </>
          );
        }}
      </Answered>
    </Page>
  );
}

/** What the Alertmanager of this server knows; nothing where there is none. */
function useKnowledge(): { knowledge: Knowledge | undefined; error: unknown } {
  const alerts = useV2<KnownAlert[]>('alerts');
  const isThere = alerts.data !== undefined;
  const plan = useV2<Plan>('alerts/plan', isThere);
  const silences = useV2<Silence[]>('silences', isThere);
  const error = alerts.error ?? plan.error ?? silences.error;
  const isWhole = alerts.data && plan.data && silences.data;
  const knowledge = isWhole ? { alerts: alerts.data, plan: plan.data, silences: silences.data } : undefined;
  return { knowledge, error: isMissing(error) ? null : error };
}

/** Alerts that no rule here raises: Alertmanager gets them from other programs. */
function othersOf(knowledge: Knowledge | undefined, rules: Raised[]): Alert[] {
  const names = new Set(rules.map(({ rule }) => rule.name));
  const others = (knowledge?.alerts ?? []).filter((alert) => !names.has(alert.labels.alertname ?? ''));
  return others.map(({ labels, annotations, startsAt }) => ({ labels, annotations, state: 'firing', activeAt: startsAt, value: '' }));
}

/** Firing before pending, then by name. */
function byUrgency(a: Raised, b: Raised): number {
  const isFiring = (one: Raised) => Number(one.rule.state === 'firing');
  return isFiring(b) - isFiring(a) || a.rule.name.localeCompare(b.rule.name);
}

/** Names rules whose alerts nobody knows: their silence means nothing. */
function Blind({ rules }: { rules: Raised[] }) {
  const blind = rules.filter(({ rule }) => rule.health !== 'ok');
  if (blind.length === 0) return null;
  return (
    <Notice tone="warn" title={`${plural(blind.length, 'alerting rule')} could not be evaluated, so what ${blind.length === 1 ? 'it would' : 'they would'} tell is not known`}>
      {blind.slice(0, 10).map(({ group, rule }, at) => (
        <div key={at}>
          <strong>{rule.name}</strong> in {group.name}: {rule.lastError || 'not evaluated yet'}
        </div>
      ))}
      {blind.length > 10 && <div>and {blind.length - 10} more</div>}
      <Link to="/rules">Rules</Link>
    </Notice>
  );
}

function Quiet({ rules }: { rules: Raised[] }) {
  const evaluated = rules.filter(({ rule }) => rule.health === 'ok').length;
  if (evaluated === 0) return <Empty title="No alerting rule was evaluated">Whether anything is wrong is not known.</Empty>;
  return (
    <Empty title="No alert is pending or firing">
      {plural(evaluated, 'alerting rule')} evaluated. <Link to="/rules">Rules</Link>
    </Empty>
  );
}

/** An annotation; one that is a link, such as runbook_url, by its name. */
function annotation(name: string, text: string) {
  if (!/^https?:\/\/\S+$/.test(text)) return text;
  return (
    <a href={text} target="_blank" rel="noreferrer">
      {name}
    </a>
  );
}

const COLUMNS: Column<Alert>[] = [
  {
    title: 'State',
    cell: (alert) => (
      <>
        <Pill tone={alert.state === 'firing' ? 'bad' : 'warn'}>{alert.state}</Pill>
        {alert.keepFiringSince && <div className="label">over since {ago(alert.keepFiringSince)}, kept firing</div>}
      </>
    ),
    sort: (alert) => alert.state,
  },
  { title: 'Since', isNumber: true, cell: (alert) => ago(alert.activeAt ?? ''), sort: (alert) => Date.parse(alert.activeAt ?? '') },
  { title: 'Labels', cell: (alert) => <LabelList labels={alert.labels} without={['alertname']} /> },
  { title: 'Why', cell: (alert) => Object.entries(alert.annotations).map(([name, text]) => <div key={name}>{annotation(name, text)}</div>) },
  { title: 'Value', isNumber: true, cell: (alert) => alert.value && String(Number(alert.value.replace('Inf', 'Infinity'))), sort: (alert) => Number(alert.value) },
];

const NAME: Column<Alert> = { title: 'Alert', cell: (alert) => alert.labels.alertname, sort: (alert) => alert.labels.alertname ?? '' };

/** Who was notified, and a way to silence it. */
function notifiedColumn(knowledge: Knowledge): Column<Alert> {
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

/** The alerts of one rule. */
function RaisedAlerts({ group, rule, alerts, knowledge }: Raised & { knowledge: Knowledge | undefined }) {
  const columns = knowledge ? [...COLUMNS, notifiedColumn(knowledge)] : COLUMNS;
  const graph = new URLSearchParams({ 'g0.expr': rule.query, 'g0.tab': 'graph' });
  return (
    <Card
      title={rule.name}
      aside={
        <span>
          {plural(alerts.length, 'alert')} of {group.name}
          {rule.duration ? `, fires after ${duration(rule.duration * 1000)}` : ''}
        </span>
      }
    >
      <Link className="mono" to={`/query?${graph}`}>
        {rule.query}
      </Link>
      <DataTable label={`Alerts of ${rule.name}`} rows={alerts} columns={columns} id={(alert) => JSON.stringify(alert.labels)} />
    </Card>
  );
}
