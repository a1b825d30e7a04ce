// The alerts that are pending or firing: what failed, totals, and folded groups with the most urgent first. The filters are in the
// address, under the names that Alertmanager's links use.

import { Button, NativeSelect, TextInput } from '@mantine/core';
import { useDeferredValue, useMemo, useState } from 'react';
import { Link } from 'react-router';

import { useAddressField } from '../address';
import { readFilter } from '../alertmanager/filter';
import { Group, severityTone } from '../alertmanager/group';
import { type Knowledge, useKnowledge } from '../alertmanager/knowledge';
import { type AlertGroup, bySeverity, select, triage, type Triaged } from '../alertmanager/triage';
import { FailedNotifications, FailingRules } from '../alertmanager/trouble';
import { type RuleGroup, useApi } from '../api';
import { count, plural } from '../format';
import { Answered, Empty, Fault, Loading, Page, Pill, Stats } from '../parts';

const EVERY_MS = 5000;
/** How many groups are listed at first. */
const GROUPS = 50;
/** With more groups than this, they are folded; only the first is not, if it is undelivered. */
const UNFOLDED_MAX = 3;
/** How many severities the totals name. */
const SEVERITIES_MAX = 6;

const STATES = {
  firing: (alert: Triaged) => alert.state === 'firing',
  undelivered: (alert: Triaged) => alert.isUndelivered,
  suppressed: (alert: Triaged) => alert.isSuppressed,
  pending: (alert: Triaged) => alert.state === 'pending',
};
const STATE_CHOICES = [{ value: '', label: 'all' }, ...Object.keys(STATES)];

export default function AlertsPage() {
  const answer = useApi<{ groups: RuleGroup[] }>('rules', { type: 'alert' }, EVERY_MS);
  const { knowledge, isPending, error } = useKnowledge();
  return (
    <Page title="Alerts">
      <FailedNotifications />
      {error ? <Fault error={error} title="Notification status is unavailable" /> : null}
      <Answered of={answer}>{({ groups }) => (isPending ? <Loading /> : <Overview ruleGroups={groups} knowledge={knowledge} />)}</Answered>
    </Page>
  );
}

function Overview({ ruleGroups, knowledge }: { ruleGroups: RuleGroup[]; knowledge: Knowledge | undefined }) {
  const groups = useMemo(() => triage(ruleGroups, knowledge), [ruleGroups, knowledge]);
  const alerts = useMemo(() => groups.flatMap((group) => group.alerts), [groups]);
  if (groups.length === 0) return <Empty title="There is no alerting rule">List rule files under rule_files, and Alertmanagers under alerting.</Empty>;
  const evaluated = groups.filter(({ source }) => source?.rule.health === 'ok').length;
  return (
    <>
      <FailingRules groups={ruleGroups} />
      {alerts.length > 0 ? (
        <>
          <Totals alerts={alerts} hasAlertmanager={knowledge !== undefined} />
          <Filtered groups={groups} total={alerts.length} knowledge={knowledge} />
        </>
      ) : (
        <Empty title={evaluated === groups.length ? 'No alert is pending or firing' : 'No alert is known'}>
          {count(evaluated)} of {plural(groups.length, 'alerting rule')} evaluated. <Link to="/rules">Rules</Link>
        </Empty>
      )}
    </>
  );
}

function Totals({ alerts, hasAlertmanager }: { alerts: Triaged[]; hasAlertmanager: boolean }) {
  const total = (state: keyof typeof STATES) => count(alerts.filter(STATES[state]).length);
  const severities = bySeverity(alerts.filter(STATES.firing)).slice(0, SEVERITIES_MAX);
  return (
    <section className="rows totals" aria-label="Totals">
      <Stats
        of={[
          ['Firing', total('firing')],
          ['Pending', total('pending')],
          ...(hasAlertmanager
            ? ([
                ['Undelivered', <span key="undelivered" className={alerts.some(STATES.undelivered) ? 'bad-text' : ''}>{total('undelivered')}</span>],
                ['Silenced or inhibited', total('suppressed')],
              ] satisfies [string, React.ReactNode][])
            : []),
        ]}
      />
      {severities.some(([severity]) => severity !== '') && (
        <div className="actions">
          <span className="aside">Firing by severity</span>
          {severities.map(([severity, many]) => (
            <Pill key={severity} tone={severity ? severityTone(severity) : ''}>
              {count(many)} {severity || 'without'}
            </Pill>
          ))}
        </div>
      )}
    </section>
  );
}

function Filtered({ groups, total, knowledge }: { groups: AlertGroup[]; total: number; knowledge: Knowledge | undefined }) {
  const [text, setText] = useAddressField('filter');
  const [state, setState] = useAddressField('state');
  const [receiver, setReceiver] = useAddressField('receiver');
  const [groupsMax, setGroupsMax] = useState(GROUPS);
  const settled = useDeferredValue(text);
  const filter = useMemo(() => readFilter(settled), [settled]);
  const shown = useMemo(() => {
    const hasState = Object.entries(STATES).find(([name]) => name === state)?.[1] ?? (() => true);
    return select(groups, (alert) => hasState(alert) && (!receiver || !knowledge || alert.receivers.includes(receiver)) && filter.matches(alert.labels));
  }, [groups, state, receiver, knowledge, filter]);
  const matching = shown.reduce((sum, { alerts }) => sum + alerts.length, 0);
  return (
    <>
      <div className="toolbar">
        <TextInput label="Filter" placeholder='severity="page", team=~"db|web", or any text' value={text} onChange={(e) => setText(e.currentTarget.value)} className="grow" maw={520} />
        <NativeSelect label="State" data={STATE_CHOICES} value={state} onChange={(e) => setState(e.currentTarget.value)} />
        {receiver && (
          <Button variant="default" onClick={() => setReceiver('')}>
            Only receiver {receiver} ×
          </Button>
        )}
        <span role="status" className="aside" style={{ paddingBottom: 8 }}>
          {matching < total && `${count(matching)} of `}
          {plural(total, 'alert')} in {plural(shown.length, 'group')}
        </span>
      </div>
      {shown.length === 0 && <Empty title="No alert matches the filter">{filter.fault}</Empty>}
      <div className="rows">
        {shown.slice(0, groupsMax).map((group, at) => (
          <Group key={group.key} of={group} knowledge={knowledge} isOpenAtFirst={shown.length <= UNFOLDED_MAX || (at === 0 && group.alerts[0]!.isUndelivered)} />
        ))}
      </div>
      {shown.length > groupsMax && (
        <div className="actions">
          {count(groupsMax)} of {count(shown.length)} groups.
          <Button size="compact-sm" variant="default" onClick={() => setGroupsMax(groupsMax * 5)}>
            Show more groups
          </Button>
        </div>
      )}
    </>
  );
}
