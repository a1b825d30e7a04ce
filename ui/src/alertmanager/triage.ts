// Puts alerts into groups, and both into the order in which somebody on call needs them: undelivered, firing, severe.

import type { Alert, Rule, RuleGroup } from '../api';
import type { KnownAlert } from './api';
import type { Knowledge } from './knowledge';

/** The usual values of the label `severity`, the worst first. Others rank after the errors and before the warnings. */
const SEVERITIES = [['page', 'critical', 'emergency', 'fatal', 'p1'], ['error', 'high', 'major', 'p2'], [], ['warning', 'warn', 'medium', 'minor', 'p3'], ['ticket', 'low', 'p4'], ['info', 'p5'], ['none']];
const OTHER_SEVERITY = 2;

export function severityRank(severity: string): number {
  const rank = SEVERITIES.findIndex((names) => names.includes(severity.toLowerCase()));
  return rank === -1 ? OTHER_SEVERITY : rank;
}

export interface RuleSource {
  group: RuleGroup;
  rule: Rule;
}

export interface Triaged extends Alert {
  /** Absent for an alert that was sent to the Alertmanager. */
  source?: RuleSource;
  /** What this server's Alertmanager knows of it. */
  known?: KnownAlert;
  /** Whether the rule of another cluster made it. */
  isRemote: boolean;
  /** Its notification failed. */
  isUndelivered: boolean;
  /** Silenced or inhibited. */
  isSuppressed: boolean;
  /** The time intervals of its route keep it from a receiver. */
  isMuted: boolean;
  /** It fires, and only another cluster knows whether it was delivered or silenced. */
  isDeliveryUnknown: boolean;
  receivers: string[];
  /** The lower, the more urgent. */
  rank: number;
}

/** The alerts of one rule in all clusters; without a rule, those of one name that were sent to the Alertmanager. */
export interface AlertGroup {
  key: string;
  name: string;
  /** One for each cluster that has the rule. */
  sources: RuleSource[];
  /** The most urgent first. */
  alerts: Triaged[];
  /** How many more there are, which were not loaded. */
  omitted: { firing: number; pending: number };
}

export interface FleetView {
  /** Whether the querier reads several clusters. The own alerts then get the external labels, which those of others have. */
  areMany: boolean;
  isOwnChosen: boolean;
}

export function triage(ruleGroups: RuleGroup[], knowledge: Knowledge | undefined, { areMany, isOwnChosen }: FleetView): AlertGroup[] {
  const claimed = new Set<KnownAlert>();
  const ruleNames = new Set<string>();
  const partlyLoaded = new Set<string>();
  const groups = new Map<string, AlertGroup>();
  const groupOf = (key: string, name: string) => groups.get(key) ?? groups.set(key, { key, name, sources: [], alerts: [], omitted: { firing: 0, pending: 0 } }).get(key)!;
  // The API lists the own cluster first, so its rules claim an alert before an equal one of another cluster can.
  for (const { key, source } of keyedRules(ruleGroups)) {
    const { cluster } = source.group;
    const isRemote = cluster ? !cluster.own : areMany;
    const group = groupOf(key, source.rule.name);
    group.sources.push(source);
    group.omitted.firing += source.rule.omittedAlerts?.firing ?? 0;
    group.omitted.pending += source.rule.omittedAlerts?.pending ?? 0;
    if (!isRemote) ruleNames.add(source.rule.name);
    if (!isRemote && source.rule.omittedAlerts?.firing) partlyLoaded.add(source.rule.name);
    for (const alert of source.rule.alerts ?? []) {
      const found = knowledge?.find(alert.labels);
      // Another cluster's alert is known here only if that cluster sends it here.
      const known = isRemote && found && claimed.has(found) ? undefined : found;
      if (known) claimed.add(known);
      const labels = areMany ? { ...cluster?.labels, ...alert.labels } : alert.labels;
      group.alerts.push({ ...triaged({ ...alert, labels }, isRemote, alert.state === 'firing' ? known : undefined, knowledge), source });
    }
  }
  for (const known of isOwnChosen ? (knowledge?.alerts ?? []) : []) {
    const { labels, annotations, startsAt } = known;
    const name = labels.alertname ?? '';
    // It may be one of those that its rule did not list.
    if (partlyLoaded.has(name)) continue;
    if (!claimed.has(known)) groupOf(name, name).alerts.push(triaged({ labels, annotations, state: 'firing', activeAt: startsAt, value: '' }, false, known, knowledge));
  }
  for (const [name, omitted] of knowledge?.omitted ?? []) {
    const posted = groups.get(name);
    if (posted && !ruleNames.has(name)) posted.omitted.firing = omitted;
  }
  return [...groups.values()].map((group) => ({ ...group, alerts: group.alerts.toSorted((a, b) => a.rank - b.rank) }));
}

/** Gives each rule a key that it has in every cluster: files differ, so it is its group, its name, and which of its namesakes it is. */
function keyedRules(ruleGroups: RuleGroup[]): { key: string; source: RuleSource }[] {
  const namesakes = new Map<string, number>();
  return ruleGroups.flatMap((group) =>
    group.rules.map((rule) => {
      const inCluster = JSON.stringify([group.cluster?.name, group.name, rule.name]);
      const number = namesakes.get(inCluster) ?? 0;
      namesakes.set(inCluster, number + 1);
      return { key: JSON.stringify([group.name, rule.name, number]), source: { group, rule } };
    }),
  );
}

function triaged(alert: Alert, isRemote: boolean, known: KnownAlert | undefined, knowledge: Knowledge | undefined): Triaged {
  const deliveries = known ? knowledge!.deliveries(known) : [];
  const isUndelivered = deliveries.some(({ hasFailed }) => hasFailed);
  const isMuted = deliveries.some(({ fate }) => fate.state === 'muted');
  const isSuppressed = known?.status.state === 'suppressed';
  const isDeliveryUnknown = isRemote && !known && alert.state === 'firing';
  const urgency = isUndelivered ? 0 : alert.state !== 'firing' ? 3 : isSuppressed ? 2 : 1;
  const rank = urgency * SEVERITIES.length + severityRank(alert.labels.severity ?? '');
  const receivers = known?.receivers.map(({ name }) => name) ?? [];
  return { ...alert, ...(known && { known }), isRemote, isUndelivered, isSuppressed, isMuted, isDeliveryUnknown, receivers, rank };
}

/** Returns the name of the cluster whose rule made an alert; empty without one. */
export function clusterName(alert: Triaged): string {
  return alert.source?.group.cluster?.name ?? '';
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
