// Norn's own alarms, which the API lists beside the rules, and their notices on the pages that they concern.

import { type Rule, type RuleGroup, useApi } from './api';
import { Long, Notice } from './parts';

const EVERY_MS = 15_000;

export interface RulesAndAlarms {
  groups: RuleGroup[];
  /** A group for each cluster in which alarms fire. They come with their alerts, also with `exclude_alerts`. */
  alarms?: RuleGroup[];
}

export function isAlarm(rule: Rule): boolean {
  return rule.query === '';
}

/** The copy that this server has: `runbook_url` may name a pod, which no browser reaches. */
export function RunbookLink({ name }: { name: string }) {
  return (
    <a href={`runbooks/${encodeURIComponent(name)}.md`} target="_blank" rel="noreferrer">
      Runbook
    </a>
  );
}

/** Those of the named alarms that fire in the own cluster. */
export function AlarmNotices({ names }: { names: string[] }) {
  const answer = useApi<RulesAndAlarms>('rules', { 'rule_group[]': 'alarms', exclude_alerts: 'true' }, EVERY_MS);
  const rules = answer.data?.data.alarms?.find(({ cluster }) => cluster?.own)?.rules ?? [];
  return rules
    .filter(({ name }) => names.includes(name))
    .map(({ name, alerts }) => (
      <Notice key={name} tone="bad" title={name} isUrgent>
        {alerts?.[0]?.annotations.summary} <RunbookLink name={name} />
        <div className="wraps">
          <Long text={alerts?.[0]?.annotations.description ?? ''} />
        </div>
      </Notice>
    ));
}
