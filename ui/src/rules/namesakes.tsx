// The rules of a group that several clusters have, with one row for each name.

import { Link } from 'react-router';

import { historyLink } from '../alertmanager/history';
import { ruleLink } from '../alertmanager/source';
import type { Rule, RuleGroup } from '../api';
import { plural, selector } from '../format';
import { type Column, DataTable, Pill } from '../parts';
import { findHealth, HEALTHS, Problems, rankRules, State } from './health';

export type RuleTest = (rule: Rule, group: RuleGroup) => boolean;

interface Namesake {
  /** Unique within its table. */
  id: string;
  group: RuleGroup;
  rule: Rule;
}

function groupBy<T>(items: T[], makeKey: (item: T) => string): T[][] {
  return [...Map.groupBy(items, makeKey).values()];
}

export const countClusters = (groups: RuleGroup[]) => new Set(groups.map((group) => group.cluster?.name)).size;

/** Puts the groups of one name together if several clusters have it. Their files differ between clusters. */
export function joinNamesakes(groups: RuleGroup[]): RuleGroup[][] {
  return groupBy(groups, (group) => group.name).flatMap((named) => (countClusters(named) > 1 ? [named] : named.map((group) => [group])));
}

const rankRow = (row: Namesake[]) => rankRules(row.map(({ rule }) => rule));

function Healths({ row }: { row: Namesake[] }) {
  const all = plural(countClusters(row.map(({ group }) => group)), 'cluster');
  const shown = HEALTHS.filter((health) => health.value !== 'ok' || row.every(({ rule }) => findHealth(rule) === health));
  return shown.map((health) => {
    const clusters = countClusters(row.filter(({ rule }) => findHealth(rule) === health).map(({ group }) => group));
    return clusters > 0 && <div key={health.value}><Pill tone={health.tone}>{`${health.label} in ${clusters} of ${all}`}</Pill></div>;
  });
}

/** Lists the clusters that say the same on one line. Each links to its own rule. */
function Clusters({ row }: { row: Namesake[] }) {
  const lines = groupBy(row, ({ rule }) => JSON.stringify([rule.health, rule.state, rule.lastError, rule.missingMetrics, rule.warnings, rule.heldAlerts]));
  return lines.toSorted((a, b) => rankRow(a) - rankRow(b)).map((line) => {
    const { id, rule } = line[0]!;
    return (
      <div key={id}>
        {[...new Set(line.map(({ group }) => group.cluster?.name ?? ''))].map((cluster) => (
          <span key={cluster}>
            <Link to={`/rules?${new URLSearchParams({ cluster, filter: rule.name })}`}>{cluster || 'unnamed'}</Link>{' '}
          </span>
        ))}
        <State of={rule} />
        <Problems of={rule} />
      </div>
    );
  });
}

const COLUMNS: Column<Namesake[]>[] = [
  {
    title: 'Rule',
    cell: (row) => (
      <>
        <strong>{row[0]!.rule.name}</strong> {row[0]!.rule.type === 'alerting' && <><span className="label">alert</span> <Link to={historyLink(row[0]!.rule.name, row.every(({ rule }) => selector(rule.labels ?? {}) === selector(row[0]!.rule.labels ?? {})) ? row[0]!.rule.labels : {})}>History</Link></>}
        {groupBy(row, ({ rule }) => rule.query).map((same) => same[0]!).map(({ id, group, rule }) => (
          <div key={id}>
            <Link className="mono" to={ruleLink(group, rule)}>{rule.query}</Link>
          </div>
        ))}
      </>
    ),
    sort: (row) => row[0]!.rule.name,
  },
  { title: 'Health', cell: (row) => <Healths row={row} />, sort: rankRow },
  { title: 'Clusters', cell: (row) => <div><Clusters row={row} /></div> },
];

/** A row keeps all its clusters if one of them is meant, so that its counts stay true. */
export function NamesakeTable({ groups, isMeant }: { groups: RuleGroup[]; isMeant: RuleTest }) {
  const namesakes = groups.flatMap((group) => group.rules.map((rule, at) => ({ id: `${group.cluster?.name} ${group.file} ${at}`, group, rule })));
  const rows = groupBy(namesakes, ({ rule }) => `${rule.type} ${rule.name}`).filter((row) => row.some(({ rule, group }) => isMeant(rule, group)));
  return <DataTable isWide label={`Rules of ${groups[0]!.name}`} rows={rows.toSorted((a, b) => rankRow(a) - rankRow(b))} columns={COLUMNS} id={(row) => row[0]!.id} />;
}
