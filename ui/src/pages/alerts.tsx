// The alerts that are pending or firing: what failed, totals, and folded groups with the most urgent first. The filters are in the
// address, under the names that Alertmanager's links use.

import { Button } from '@mantine/core';
import { useMemo, useState } from 'react';
import { Link, useLocation, useNavigationType } from 'react-router';

import { useAddressField } from '../address';
import type { RulesAndAlarms } from '../alarms';
import { ALERT_LIMIT, receiverOfPattern } from '../alertmanager/api';
import { Group, severityTone } from '../alertmanager/group';
import { linkToPast, Timeline } from '../alertmanager/history';
import { type Knowledge, useKnowledge } from '../alertmanager/knowledge';
import { type AlertGroup, bySeverity, clusterName, select, triage, type Triaged } from '../alertmanager/triage';
import { FailedNotifications, FailingRules } from '../alertmanager/trouble';
import { useApi } from '../api';
import { LinksThere, otherClusters } from '../clusters/elsewhere';
import { useClusters, useIsOwnChosen, useOwnAmongMany } from '../clusters/known';
import { FilterField, FilterSelect, isChosen, useFilter } from '../filter';
import { count, duration, plural } from '../format';
import { Answered, Card, Empty, Fault, Loading, Notice, Page, Pill, reveal, Stats } from '../parts';
import { RejectedResources } from '../resources';

const EVERY_MS = 5000;
/** With more alerts than this for each second between refreshes, the page refreshes less often. */
const LOADED_PER_SECOND_MAX = 2000;
/** How many groups are listed at first. */
const GROUPS = 50;
/** With more groups than this, they are folded; only the first is not, if it is undelivered. */
const UNFOLDED_MAX = 3;
/** How many severities the totals name. */
const SEVERITIES_MAX = 6;

const STATES = {
  firing: (alert: Triaged) => alert.state === 'firing',
  active: (alert: Triaged) => alert.state === 'firing' && !alert.isSuppressed,
  undelivered: (alert: Triaged) => alert.isUndelivered,
  suppressed: (alert: Triaged) => alert.isSuppressed,
  silenced: (alert: Triaged) => Boolean(alert.known?.status.silencedBy.length),
  inhibited: (alert: Triaged) => Boolean(alert.known?.status.inhibitedBy.length),
  muted: (alert: Triaged) => alert.isMuted,
  pending: (alert: Triaged) => alert.state === 'pending',
};
const EXAMPLE = 'severity="page", team=~"db|web", or any text';
/** With one of these parameters all alerts are loaded, so that a filter misses none. */
const LOADS_ALL = ['all', 'filter', 'search', 'state', 'receiver'];

export default function AlertsPage() {
  const [range, setRange] = useAddressField('history');
  return range ? <Past range={range} onRange={setRange} /> : <Present />;
}

function Past({ range, onRange }: { range: string; onRange: (range: string) => void }) {
  const [text, setText] = useAddressField('filter');
  const filter = useFilter(text);
  const [cluster, setCluster] = useAddressField('cluster');
  const { all, areMany } = useClusters().known;
  const rules = useApi<RulesAndAlarms>('rules', { type: 'alert', exclude_alerts: 'true' });
  const name = filter.matchers.find((matcher) => matcher.name === 'alertname' && matcher.isEqual && !matcher.isRegex)?.value;
  const groups = rules.data?.data.groups.filter((group) => name === undefined || group.rules.some((rule) => rule.name === name)) ?? [];
  return (
    <Page title="What fired before" aside={<Link to="/alerts">Current alerts</Link>}>
      <div className="toolbar">
        <FilterField value={text} onChange={setText} filter={filter} example={EXAMPLE} />
        {(areMany || cluster) && <FilterSelect label="Cluster" choices={all.map((one) => one.labels.cluster ?? one.name)} value={cluster} onChange={setCluster} />}
      </div>
      <Card>
        <Timeline name={name} filter={filter} range={range} onRange={onRange} intervalMs={Math.max(0, ...groups.map(({ interval }) => interval * 1000))} />
      </Card>
      <p className="aside">Only the alerts of rules are stored, not those that other programs have sent.</p>
    </Page>
  );
}

function Present() {
  const params = new URLSearchParams(useLocation().search);
  const [, setAll] = useAddressField('all');
  const limit = LOADS_ALL.some((name) => params.get(name)) ? undefined : ALERT_LIMIT;
  const [everyMs, setEveryMs] = useState(EVERY_MS);
  const answer = useApi<RulesAndAlarms>('rules', { type: 'alert', ...(limit && { alert_limit: String(limit) }) }, everyMs);
  const { knowledge, isPending, error } = useKnowledge(limit, everyMs);
  const ofRules = answer.data?.data.groups.flatMap(({ rules }) => rules).reduce((sum, { alerts }) => sum + (alerts?.length ?? 0), 0) ?? 0;
  const wantedMs = Math.max(EVERY_MS, Math.ceil(Math.max(ofRules, knowledge?.alerts.length ?? 0) / LOADED_PER_SECOND_MAX) * 1000);
  if (wantedMs !== everyMs) setEveryMs(wantedMs);
  return (
    <Page title="Alerts" aside={<Link to={linkToPast('1d', params.get('filter') ?? params.get('search') ?? '')}>What fired before</Link>}>
      <FailedNotifications />
      {everyMs > EVERY_MS && <p className="aside">With this many alerts loaded, the page refreshes every {duration(everyMs)}.</p>}
      <RejectedResources kinds={['PrometheusRule', 'AlertmanagerConfig']} />
      {error ? <Fault error={error} title="Notification status is unavailable" /> : null}
      <Answered of={answer}>{(listed) => (isPending ? <Loading /> : <Overview listed={listed} knowledge={knowledge} onLoadAll={() => setAll('1')} />)}</Answered>
    </Page>
  );
}

function Overview({ listed, knowledge, onLoadAll }: { listed: RulesAndAlarms; knowledge: Knowledge | undefined; onLoadAll: () => void }) {
  const ruleGroups = useMemo(() => [...listed.groups, ...(listed.alarms ?? [])], [listed]);
  const areMany = useClusters().known.areMany || ruleGroups.some(({ cluster }) => cluster?.own === false);
  const isOwnChosen = useIsOwnChosen() || ruleGroups.some(({ cluster }) => cluster?.own);
  const groups = useMemo(() => triage(ruleGroups, knowledge, { areMany, isOwnChosen }), [ruleGroups, knowledge, areMany, isOwnChosen]);
  const alerts = useMemo(() => groups.flatMap((group) => group.alerts), [groups]);
  if (groups.length === 0) return <Empty title="There is no alerting rule">List rule files under rule_files, and Alertmanagers under alerting.</Empty>;
  const evaluated = groups.filter(({ sources }) => sources.length > 0 && sources.every(({ rule }) => rule.health === 'ok')).length;
  return (
    <>
      <FailingRules groups={ruleGroups} />
      {alerts.length > 0 ? (
        <>
          <NotLoaded groups={groups} knowledge={knowledge} onLoadAll={onLoadAll} />
          <Totals groups={groups} alerts={alerts} hasAlertmanager={knowledge !== undefined && alerts.some((alert) => !alert.isRemote || alert.known)} />
          <Filtered groups={groups} alerts={alerts} knowledge={knowledge} areMany={areMany} />
        </>
      ) : (
        <Empty title={evaluated === groups.length ? 'No alert is pending or firing' : 'No alert is known'}>
          {count(evaluated)} of {plural(groups.length, 'alerting rule')} evaluated. <Link to="/rules">Rules</Link>
        </Empty>
      )}
    </>
  );
}

/** Names the alerts of which there are too many to load every few seconds. */
function NotLoaded({ groups, knowledge, onLoadAll }: { groups: AlertGroup[]; knowledge: Knowledge | undefined; onLoadAll: () => void }) {
  const partial = groups.filter(({ omitted }) => omitted.firing + omitted.pending > 0);
  const names = new Set([...partial.map(({ name }) => name), ...(knowledge?.omitted.keys() ?? [])]);
  if (names.size === 0) return null;
  return (
    <Notice tone="warn" title={`Only the first ${count(ALERT_LIMIT)} alerts of ${[...names].join(', ')} are loaded`}>
      The totals of firing and pending alerts include the others. All other numbers do not.{' '}
      <Button size="compact-sm" variant="default" onClick={onLoadAll}>
        Load all alerts
      </Button>
    </Notice>
  );
}

function Totals({ groups, alerts, hasAlertmanager }: { groups: AlertGroup[]; alerts: Triaged[]; hasAlertmanager: boolean }) {
  const total = (state: keyof typeof STATES) => count(alerts.filter(STATES[state]).length);
  const withOmitted = (state: 'firing' | 'pending') => count(groups.reduce((sum, { omitted }) => sum + omitted[state], alerts.filter(STATES[state]).length));
  const own = useOwnAmongMany();
  const here = own ? ` in ${own.name}` : '';
  const unknown = alerts.filter((alert) => alert.isDeliveryUnknown);
  const severities = bySeverity(alerts.filter(STATES.firing)).slice(0, SEVERITIES_MAX);
  return (
    <section className="rows totals" aria-label="Totals">
      <Stats
        of={[
          ['Firing', withOmitted('firing')],
          ['Pending', withOmitted('pending')],
          ...(hasAlertmanager
            ? ([
                [`Undelivered${here}`, <span key="undelivered" className={alerts.some(STATES.undelivered) ? 'bad-text' : ''}>{total('undelivered')}</span>],
                [`Silenced or inhibited${here}`, total('suppressed')],
              ] satisfies [string, React.ReactNode][])
            : []),
          ...(unknown.length > 0 ? ([['Delivery unknown', count(unknown.length)]] satisfies [string, string][]) : []),
        ]}
      />
      {unknown.length > 0 && (
        <p className="aside">
          Each cluster shows its deliveries and silences on its own page: <LinksThere clusters={otherClusters(unknown.flatMap(({ source }) => source?.group ?? []))} path="/alerts" />
        </p>
      )}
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

function Filtered({ groups, alerts, knowledge, areMany }: { groups: AlertGroup[]; alerts: Triaged[]; knowledge: Knowledge | undefined; areMany: boolean }) {
  const total = alerts.length;
  const [cluster, setCluster] = useAddressField('cluster');
  const clusters = [...new Set(alerts.map(clusterName))].filter(Boolean).toSorted();
  const [text, setText] = useAddressField('filter', 'search');
  const [state, setState] = useAddressField('state');
  const [pattern, setPattern] = useAddressField('receiver');
  const receiver = receiverOfPattern(pattern);
  const [groupsMax, setGroupsMax] = useState(GROUPS);
  const filter = useFilter(text);
  const location = useLocation();
  // What is typed or chosen here must not scroll the page.
  const isLinked = (useNavigationType() !== 'REPLACE' || location.state === 'link') && Boolean(text || state || receiver);
  const shown = useMemo(() => {
    const states = Object.entries(STATES).filter(([name]) => isChosen(name, state));
    const hasState = (alert: Triaged) => state === '' || states.some(([, test]) => test(alert));
    // Notifications and silences see an alert with its external labels.
    const matches = (alert: Triaged) => filter.matches({ ...alert.source?.group.cluster?.labels, ...alert.known?.labels, ...alert.labels }, ...Object.values(alert.annotations));
    return select(groups, (alert) => hasState(alert) && (!cluster || clusterName(alert) === cluster) && (!receiver || !knowledge || alert.receivers.includes(receiver)) && matches(alert));
  }, [groups, state, cluster, receiver, knowledge, filter]);
  const isUnknownLeftOut = (receiver !== '' || /undelivered|suppressed|silenced|inhibited|muted/.test(state)) && alerts.some((alert) => alert.isDeliveryUnknown);
  const matching = shown.reduce((sum, group) => sum + group.alerts.length, 0);
  return (
    <>
      <div className="toolbar">
        <FilterField value={text} onChange={setText} filter={filter} example={EXAMPLE} />
        <FilterSelect label="State" choices={Object.keys(STATES)} value={state} onChange={setState} />
        {(areMany || cluster) && <FilterSelect label="Cluster" choices={clusters} value={cluster} onChange={setCluster} />}
        {receiver && (
          <Button variant="default" onClick={() => setPattern('')}>
            Only receiver {receiver} ×
          </Button>
        )}
        <span role="status" className="aside" style={{ paddingBottom: 8 }}>
          {matching < total && `${count(matching)} of `}
          {plural(total, 'alert')} in {plural(shown.length, 'group')}
        </span>
      </div>
      {shown.length === 0 && (
        <Empty title="No alert matches the filter">
          {isUnknownLeftOut && 'Alerts whose delivery is unknown here are left out.'}
          {state.includes('inactive') && <Link to="/rules">Rules lists the inactive ones.</Link>}
        </Empty>
      )}
      <div className="rows" ref={isLinked && shown.length > 0 ? reveal : undefined}>
        {shown.slice(0, groupsMax).map((group, at) => (
          <Group key={group.key} of={group} knowledge={knowledge} areMany={areMany} filter={filter} isOpenAtFirst={shown.length <= UNFOLDED_MAX || (at === 0 && group.alerts[0]!.isUndelivered)} />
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
