// What keeps alerts from reaching people: notifications that fail, and rules that fail. Every page about alerting shows it first.

import { Link } from 'react-router';

import type { RuleGroup } from '../api';
import { useClusters, useOwnAmongMany } from '../clusters/known';
import { count, plural } from '../format';
import { Long, Notice } from '../parts';
import { ALERT_LIMIT, type Plan, useV2 } from './api';

/** How many receivers or rules a notice names. */
const NAMED_MAX = 3;

/** Shows nothing where this server has no Alertmanager. It counts groups, so it also tells of failed messages about resolved alerts. */
export function FailedNotifications() {
  const { data } = useV2<Plan>(`alerts/plan?alert_limit=${ALERT_LIMIT}`);
  const own = useOwnAmongMany();
  const failures = (data?.groups ?? []).flatMap(({ receiver, failures: failed = [] }) => failed.map((failure) => ({ receiver, ...failure })));
  if (failures.length === 0) return null;
  const hasWaitingAlerts = data?.omittedAlerts ?? data?.groups.some((group) => group.failures.length > 0 && group.alerts.some(({ state }) => state === 'waiting'));
  const integrations = [...new Map(failures.toReversed().map((failure) => [`${failure.receiver}, ${failure.integration}`, failure.reason]))];
  return (
    <Notice tone="bad" title={`${plural(failures.length, 'notification')} failed${own ? ` in ${own.name}` : ''}`} isUrgent>
      {integrations.slice(0, NAMED_MAX).map(([name, reason]) => (
        <div key={name} className="wraps">
          <strong>Receiver {name}</strong>: <Long text={reason} />
        </div>
      ))}
      {integrations.length > NAMED_MAX && <div>and {count(integrations.length - NAMED_MAX)} more</div>}
      {hasWaitingAlerts ? <Link to="/alerts?state=undelivered">Undelivered alerts</Link> : <Link to="/alerts?history=1d">No firing alert waits for them. See what fired before</Link>}
    </Notice>
  );
}

/** Names the rules whose alerts are not known: that they are quiet means nothing. */
export function FailingRules({ groups }: { groups: RuleGroup[] }) {
  const { areMany } = useClusters().known;
  const rules = groups.flatMap((group) => group.rules.map((rule) => ({ group, rule })));
  const failing = rules.filter(({ rule }) => rule.health === 'err');
  const unknown = rules.filter(({ rule }) => rule.health !== 'err' && rule.health !== 'ok');
  return (
    <>
      {failing.length > 0 && (
        <Notice tone="bad" title={`${plural(failing.length, 'alerting rule is', 'alerting rules are')} failing`}>
          {failing.slice(0, NAMED_MAX).map(({ group, rule }, at) => (
            <div key={at} className="wraps">
              <strong>{rule.name}</strong>, group {group.name}
              {areMany && group.cluster && ` in ${group.cluster.name}`}: <Long text={rule.lastError ?? ''} />
            </div>
          ))}
          {failing.length > NAMED_MAX && <div>and {count(failing.length - NAMED_MAX)} more</div>}
          <Link to="/rules?health=err">Failing rules</Link>
        </Notice>
      )}
      {unknown.length > 0 && (
        <Notice tone="warn">
          <Link to="/rules?health=unknown">{plural(unknown.length, 'alerting rule was', 'alerting rules were')} not evaluated yet.</Link>
        </Notice>
      )}
    </>
  );
}
