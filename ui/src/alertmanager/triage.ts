// Puts alerts into groups, and both into the order in which somebody on call needs them: undelivered, firing, severe.

import type { Alert, Rule, RuleGroup } from '../api';
import { append, type Knowledge } from './knowledge';

/** The usual values of the label `severity`, the worst first. Others rank after the errors and before the warnings. */
const SEVERITIES = [['page', 'critical', 'emergency', 'fatal', 'p1'], ['error', 'high', 'major', 'p2'], [], ['warning', 'warn', 'medium', 'minor', 'p3'], ['ticket', 'low', 'p4'], ['info', 'p5'], ['none']];
const OTHER_SEVERITY = 2;

export function severityRank(severity: string): number {
  const rank = SEVERITIES.findIndex((names) => names.includes(severity.toLowerCase()));
  return rank === -1 ? OTHER_SEVERITY : rank;
}

export interface Triaged extends Alert {
  /** Its notification failed. */
  isUndelivered: boolean;
  /** Silenced or inhibited. */
  isSuppressed: boolean;
  receivers: string[];
  /** The lower, the more urgent. */
  rank: number;
}

/** The alerts of one rule; without a rule, those of one name that were sent to the Alertmanager. */
export interface AlertGroup {
  key: string;
  name: string;
  source?: { group: RuleGroup; rule: Rule };
  /** The most urgent first. */
  alerts: Triaged[];
}

export function triage(ruleGroups: RuleGroup[], knowledge: Knowledge | undefined): AlertGroup[] {
  const ofRules = ruleGroups.flatMap((group) =>
    group.rules.map((rule, at) => ({ key: JSON.stringify([group.file, group.name, at]), name: rule.name, source: { group, rule }, alerts: rule.alerts ?? [] })),
  );
  const listed = new Set(ofRules.flatMap(({ alerts }) => alerts.map((alert) => knowledge?.find(alert.labels))));
  const posted = new Map<string, Alert[]>();
  for (const known of knowledge?.alerts ?? []) {
    const { labels, annotations, startsAt } = known;
    if (!listed.has(known)) append(posted, labels.alertname ?? '', { labels, annotations, state: 'firing', activeAt: startsAt, value: '' });
  }
  const all = [...ofRules, ...[...posted].map(([name, alerts]) => ({ key: name, name, alerts }))];
  return all.map((group) => ({ ...group, alerts: group.alerts.map((alert) => triaged(alert, knowledge)).toSorted((a, b) => a.rank - b.rank) }));
}

function triaged(alert: Alert, knowledge: Knowledge | undefined): Triaged {
  const known = alert.state === 'firing' ? knowledge?.find(alert.labels) : undefined;
  const isUndelivered = known !== undefined && knowledge!.deliveries(known).some(({ hasFailed }) => hasFailed);
  const isSuppressed = known?.status.state === 'suppressed';
  const urgency = isUndelivered ? 0 : alert.state !== 'firing' ? 3 : isSuppressed ? 2 : 1;
  const rank = urgency * SEVERITIES.length + severityRank(alert.labels.severity ?? '');
  return { ...alert, isUndelivered, isSuppressed, receivers: known?.receivers.map(({ name }) => name) ?? [], rank };
}

/** Keeps the alerts that are meant, and orders the groups that have any by their most urgent one. */
export function select(groups: AlertGroup[], isMeant: (alert: Triaged) => boolean): AlertGroup[] {
  const found = groups.map((group) => ({ ...group, alerts: group.alerts.filter(isMeant) })).filter(({ alerts }) => alerts.length > 0);
  return found.toSorted((a, b) => a.alerts[0]!.rank - b.alerts[0]!.rank || a.name.localeCompare(b.name));
}

/** Counts alerts by severity, the worst first; those without one are under the empty text. */
export function bySeverity(alerts: Alert[]): [string, number][] {
  const counts = new Map<string, number>();
  for (const { labels } of alerts) counts.set(labels.severity ?? '', (counts.get(labels.severity ?? '') ?? 0) + 1);
  return [...counts].toSorted(([a], [b]) => severityRank(a) - severityRank(b) || a.localeCompare(b));
}
