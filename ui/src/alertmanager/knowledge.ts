// What the Alertmanager of this server knows of each alert, indexed: a storm has thousands, and the page looks each one up.

import { useMemo } from 'react';

import type { Labels } from '../api';
import { type Fate, isMissing, type KnownAlert, type Plan, type PlannedGroup, type Silence, useV2 } from './api';

/** What became of an alert in one group of one receiver. */
export interface Delivery {
  group: PlannedGroup;
  fate: Fate;
  hasFailed: boolean;
}

export class Knowledge {
  readonly alerts: KnownAlert[];
  /** How many more alerts of each name there are. */
  readonly omitted: Map<string, number>;
  private readonly byFingerprint: Map<string, KnownAlert>;
  private readonly silences: Map<string, Silence>;
  private readonly fates = new Map<string, { group: PlannedGroup; fate: Fate }[]>();
  private readonly byName = new Map<string, KnownAlert[]>();
  /** For each alert name and list of label names that was asked for, the alerts by their values of these. */
  private readonly indexes = new Map<string, Map<string, KnownAlert>>();

  constructor(alerts: KnownAlert[], plan: Plan, silences: Silence[]) {
    this.alerts = alerts;
    this.omitted = new Map(Object.entries(plan.omittedAlerts ?? {}));
    this.byFingerprint = new Map(alerts.map((alert) => [alert.fingerprint, alert]));
    this.silences = new Map(silences.map((silence) => [silence.id, silence]));
    for (const alert of alerts) append(this.byName, alert.labels.alertname ?? '', alert);
    for (const group of plan.groups) for (const fate of group.alerts) append(this.fates, fate.fingerprint, { group, fate });
  }

  /** Finds an alert of a rule: in Alertmanager it may have more labels, those of the cluster. */
  find(labels: Labels): KnownAlert | undefined {
    const names = Object.keys(labels).toSorted();
    const valuesOf = (of: Labels) => JSON.stringify(names.map((name) => of[name]));
    const key = JSON.stringify([labels.alertname, names]);
    let index = this.indexes.get(key);
    if (!index) {
      // Of several, the one with the fewest further labels is meant, and is entered last.
      const named = (this.byName.get(labels.alertname ?? '') ?? []).toSorted((a, b) => Object.keys(b.labels).length - Object.keys(a.labels).length);
      index = new Map(named.map((alert) => [valuesOf(alert.labels), alert]));
      this.indexes.set(key, index);
    }
    return index.get(valuesOf(labels));
  }

  deliveries({ fingerprint, status }: KnownAlert): Delivery[] {
    return (this.fates.get(fingerprint) ?? []).map(({ group, fate: planned }) => {
      const fate = withStatus(planned, status);
      // An alert counts as told only once all integrations have it. A later failure is about the group's other alerts.
      return { group, fate, hasFailed: group.failures.length > 0 && fate.state === 'waiting' };
    });
  }

  alert(fingerprint: string): KnownAlert | undefined {
    return this.byFingerprint.get(fingerprint);
  }

  silence(id: string): Silence | undefined {
    return this.silences.get(id);
  }
}

function append<K, V>(lists: Map<K, V[]>, key: K, value: V): void {
  const list = lists.get(key);
  if (list) list.push(value);
  else lists.set(key, [value]);
}

/** The plan is that of the group's last check, and silences and inhibitions begin and end at once. */
function withStatus(fate: Fate, { silencedBy, inhibitedBy }: KnownAlert['status']): Fate {
  if (silencedBy.length > 0) return { ...fate, state: 'silenced', by: silencedBy };
  if (inhibitedBy.length > 0) return { ...fate, state: 'inhibited', by: inhibitedBy };
  return fate.state === 'silenced' || fate.state === 'inhibited' ? { ...fate, state: 'waiting' } : fate;
}

/** `knowledge` is missing where this server has no Alertmanager, and while `isPending`. */
export function useKnowledge(limit: number | undefined, everyMs?: number): { knowledge: Knowledge | undefined; isPending: boolean; error: unknown } {
  const query = limit === undefined ? '' : `?alert_limit=${limit}`;
  const alerts = useV2<KnownAlert[]>(`alerts${query}`, true, everyMs);
  const isThere = alerts.data !== undefined;
  const plan = useV2<Plan>(`alerts/plan${query}`, isThere, everyMs);
  const silences = useV2<Silence[]>('silences', isThere);
  const error = alerts.error ?? plan.error ?? silences.error;
  const knowledge = useMemo(() => alerts.data && plan.data && silences.data && new Knowledge(alerts.data, plan.data, silences.data), [alerts.data, plan.data, silences.data]);
  return { knowledge, isPending: !knowledge && !error, error: isMissing(error) ? null : error };
}
