// Rule groups and how their last evaluation went.

import { Link } from 'react-router';

import { useAddressField } from '../address';
import { historyLink } from '../alertmanager/history';
import { ruleLink } from '../alertmanager/source';
import { FailedNotifications } from '../alertmanager/trouble';
import { type Rule, type RuleGroup, useApi } from '../api';
import { useClusters } from '../clusters/known';
import { FilterField, FilterSelect, isChosen, useFilter } from '../filter';
import { ago, count, duration, plural, seconds } from '../format';
import { Answered, Card, type Column, DataTable, Empty, LabelList, Notice, Page, Pill } from '../parts';
import { RejectedResources } from '../resources';
import { BackfillNotices, type IncompleteRules, indexIncompleteRules } from '../rules/backfill';
import { findHealth, HEALTHS, Problems, rankRules, State } from '../rules/health';
import { countClusters, joinNamesakes, NamesakeTable, type RuleTest } from '../rules/namesakes';
import { findSource } from '../rules/source';

const EVERY_MS = 10_000;

const HEALTH_CHOICES = HEALTHS.map(({ value, label }) => ({ value, label }));

const columns = (group: RuleGroup): Column<Rule>[] => [
  {
    title: 'Rule',
    cell: (rule) => (
      <>
        <strong>{rule.name}</strong> {rule.type === 'alerting' && <span className="label">alert{rule.duration ? ` for ${duration(rule.duration * 1000)}` : ''}</span>}
        <div>
          <Link className="mono" to={ruleLink(group, rule)}>
            {rule.query}
          </Link>
        </div>
        <LabelList labels={{ ...rule.labels, ...rule.annotations }} />
        <Problems of={rule} />
      </>
    ),
    sort: (rule) => rule.name,
  },
  { title: 'Health', cell: (rule) => <Pill tone={findHealth(rule).tone}>{findHealth(rule).label}</Pill>, sort: (rule) => HEALTHS.indexOf(findHealth(rule)) },
  { title: 'State', cell: (rule) => rule.state && <><State of={rule} /> <Link to={historyLink(rule.name, rule.labels)}>History</Link></> },
  { title: 'Last evaluation', isNumber: true, cell: (rule) => ago(rule.lastEvaluation) },
  { title: 'Duration', isNumber: true, cell: (rule) => seconds(rule.evaluationTime), sort: (rule) => rule.evaluationTime },
];

function GroupSource({ group }: { group: RuleGroup }) {
  const { kind, name } = findSource(group);
  return (
    <span title={group.file}>
      {kind} <span className="mono">{name}</span>
    </span>
  );
}

function GroupCard({ group, incomplete, isMeant }: { group: RuleGroup; incomplete: IncompleteRules; isMeant: RuleTest }) {
  const { areMany } = useClusters().known;
  const rows = group.rules.filter((rule) => isMeant(rule, group)).toSorted((a, b) => rankRules([a]) - rankRules([b]));
  return (
    <Card
      title={areMany && group.cluster ? `${group.name} in ${group.cluster.name}` : group.name}
      aside={
        <span>
          <GroupSource group={group} />, every {duration(group.interval * 1000)}, took {seconds(group.evaluationTime)}
        </span>
      }
    >
      <BackfillNotices group={group} incomplete={incomplete} />
      <DataTable label={`Rules of ${group.name}`} rows={rows} columns={columns(group)} id={(rule, at) => `${rule.name} ${at}`} />
    </Card>
  );
}

function NamesakeCard({ groups, incomplete, isMeant }: { groups: RuleGroup[]; incomplete: IncompleteRules; isMeant: RuleTest }) {
  return (
    <Card title={`${groups[0]!.name} in ${plural(countClusters(groups), 'cluster')}`}>
      {groups.filter((group) => group.missingResults ?? group.lateInput).map((group) => (
        <div key={`${group.cluster?.name} ${group.file}`}>
          <strong>In {group.cluster?.name}:</strong>
          <BackfillNotices group={group} incomplete={incomplete} />
        </div>
      ))}
      <NamesakeTable groups={groups} isMeant={isMeant} />
    </Card>
  );
}

export default function RulesPage() {
  const [text, setText] = useAddressField('filter', 'search');
  const filter = useFilter(text);
  const [health, setHealth] = useAddressField('health');
  const [cluster, setCluster] = useAddressField('cluster');
  const { areMany } = useClusters().known;
  const rules = useApi<{ groups: RuleGroup[] }>('rules', { exclude_alerts: 'true' }, EVERY_MS);
  return (
    <Page title="Rules">
      <FailedNotifications />
      <RejectedResources kinds={['PrometheusRule']} />
      <Answered of={rules}>
        {({ groups }) => {
          if (groups.length === 0) {
            return <Empty title="There are no rules">Rulers evaluate the rules of rule_files, of PrometheusRule resources, and of the ruler API.</Empty>;
          }
          const isMeant: RuleTest = (rule, group) => {
            const labels = { ...group.cluster?.labels, ...rule.labels, [rule.type === 'alerting' ? 'alertname' : '__name__']: rule.name };
            // A part of an expression may look like a matcher.
            return (filter.matches(labels, rule.query, group.name, ...Object.values(rule.annotations ?? {})) || rule.query.includes(text)) && isChosen(findHealth(rule).value, health);
          };
          const all = groups.flatMap((group) => group.rules);
          const failing = all.filter((rule) => rule.health === 'err').length;
          const blind = all.filter((rule) => findHealth(rule).value === 'blind').length;
          const clusters = [...new Set(groups.map((group) => group.cluster?.name ?? ''))].filter(Boolean).toSorted();
          const ofCluster = groups.filter((group) => cluster === '' || group.cluster?.name === cluster);
          const incomplete = indexIncompleteRules(ofCluster);
          const cards = joinNamesakes(ofCluster).map((named) => ({ named, meant: named.flatMap((group) => group.rules.filter((rule) => isMeant(rule, group))) }));
          const found = cards.filter(({ meant }) => meant.length > 0).toSorted((a, b) => rankRules(a.meant) - rankRules(b.meant));
          return (
            <>
              {failing > 0 && <Notice tone="bad">{`${count(failing)} of ${plural(all.length, 'rule')} ${failing === 1 ? 'is' : 'are'} failing.`}</Notice>}
              {blind > 0 && <Notice tone="warn">{`${count(blind)} of ${plural(all.length, 'rule')} ${blind === 1 ? 'is' : 'are'} blind: a metric has no series, or the last evaluation had a warning.`}</Notice>}
              <div className="toolbar">
                <FilterField value={text} onChange={setText} filter={filter} example='severity="page", or a part of a name, group or expression' />
                <FilterSelect label="Health" choices={HEALTH_CHOICES} value={health} onChange={setHealth} />
                {(areMany || cluster) && <FilterSelect label="Cluster" choices={clusters} value={cluster} onChange={setCluster} />}
              </div>
              {found.length === 0 && <Empty title="No rule matches" />}
              {found.map(({ named }) => {
                const group = named[0]!;
                const key = `${group.cluster?.name} ${group.file} ${group.name}`;
                return named.length > 1 ? <NamesakeCard key={key} groups={named} incomplete={incomplete} isMeant={isMeant} /> : <GroupCard key={key} group={group} incomplete={incomplete} isMeant={isMeant} />;
              })}
            </>
          );
        }}
      </Answered>
    </Page>
  );
}
