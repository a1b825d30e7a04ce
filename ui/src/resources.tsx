// The resources of prometheus-operator that Norn skips, and the jobs that lack targets.

import { RunbookLink, type RulesAndAlarms } from './alarms';
import { type Targets, useApi } from './api';
import { useClusters } from './clusters/known';
import { count, plural } from './format';
import { Card, Long, More, Notice } from './parts';

const EVERY_MS = 10_000;
const ALARM = 'NornConfigurationRejected';
/** How many causes are listed without a click. */
const UNFOLDED_MAX = 5;

export const MONITOR_KINDS = ['ServiceMonitor', 'PodMonitor', 'Probe', 'ScrapeConfig'];

/** Each skipped resource has an alarm of its own, whose label `entry` begins with the kind. */
export function RejectedResources({ kinds }: { kinds: string[] }) {
  const { areMany } = useClusters().known;
  const answer = useApi<RulesAndAlarms>('rules', { 'rule_group[]': 'alarms', exclude_alerts: 'true' }, EVERY_MS);
  const rejected = (answer.data?.data.alarms ?? []).flatMap(({ cluster, rules }) =>
    rules
      .flatMap(({ name, alerts }) => (name === ALARM ? (alerts ?? []) : []))
      .filter(({ labels }) => kinds.some((kind) => labels.entry?.startsWith(`${kind} `)))
      .map(({ annotations }) => `${areMany && cluster ? `In ${cluster.name}: ` : ''}${annotations.description ?? ''}`),
  );
  if (rejected.length === 0) return null;
  return (
    <Notice tone="warn" title={`${plural(rejected.length, 'resource is', 'resources are')} rejected, wholly or in part`}>
      <Causes of={rejected} />
      <div>
        Correct each one and apply it again; it leaves this list two minutes later.
        {kinds.includes('PrometheusRule') && ' norn check rules checks the manifest of a PrometheusRule.'} <RunbookLink name={ALARM} />
      </div>
    </Notice>
  );
}

/** The jobs whose discovery fails or finds invalid targets. */
export function FailingJobs({ of }: { of: Targets | undefined }) {
  const errors = Object.entries(of?.scrapePoolErrors ?? {});
  if (errors.length === 0) return null;
  return (
    <Notice tone="bad" title={`${plural(errors.length, 'job')} may lack targets`}>
      <Causes of={errors.map(([job, error]) => `${job}: ${error}`)} />
    </Notice>
  );
}

function Causes({ of }: { of: string[] }) {
  const list = (texts: string[]) =>
    texts.map((text) => (
      <div key={text} className="wraps">
        <Long text={text} />
      </div>
    ));
  return (
    <>
      {list(of.slice(0, UNFOLDED_MAX))}
      {of.length > UNFOLDED_MAX && <More title="The others">{() => list(of.slice(UNFOLDED_MAX))}</More>}
    </>
  );
}

/** What to check, by the beginning of the name that a resource gives its jobs. */
const CURES: Record<string, string> = {
  serviceMonitor: 'Compare its selector with the labels of the Service, its port with the name of the Service’s port, and its namespaceSelector with the namespace.',
  podMonitor: 'Compare its selector with the labels of the pods, its port with the name of the container’s port, and its namespaceSelector with the namespace.',
};

/** Jobs that have no target, each with the number of those that relabeling has dropped. That is no fault: the application may not run yet. */
export function EmptyJobs({ jobs }: { jobs: [string, number][] }) {
  if (jobs.length === 0) return null;
  return (
    <Card title="Jobs without targets">
      {jobs.map(([name, dropped]) => (
        <p key={name} className="wraps">
          <strong className="mono">{name}</strong> has no target{dropped > 0 && `, and has dropped ${count(dropped)} that did not match`}.{' '}
          {Object.entries(CURES).find(([kind]) => name.startsWith(`${kind}/`))?.[1] ?? 'Check its discovery and its relabeling.'}
        </p>
      ))}
    </Card>
  );
}

/** Returns the jobs of an answer that have none of these targets, by name. */
export function listEmptyJobs(droppedCounts: Record<string, number>, targets: { scrapePool: string }[]): [string, number][] {
  const used = new Set(targets.map(({ scrapePool }) => scrapePool));
  return Object.entries(droppedCounts)
    .filter(([name]) => !used.has(name))
    .toSorted(([a], [b]) => a.localeCompare(b));
}
