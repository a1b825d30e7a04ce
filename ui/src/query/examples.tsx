// Queries to begin with, for an empty panel. Only those are offered whose metric the server has.

import { useState } from 'react';

import { useApi } from '../api';

const SHOWN_MAX = 5;
/** A metric must have samples this recent, since an instant query looks no further back. */
const RECENT_SECONDS = 300;

const EXAMPLES = [
  { metric: 'up', purpose: 'Healthy targets of each job', expr: 'sum by (job) (up)' },
  { metric: 'node_cpu_seconds_total', purpose: 'Busiest machines, in cores', expr: 'topk(10, sum by (instance) (rate(node_cpu_seconds_total{mode!="idle"}[5m])))' },
  { metric: 'container_memory_working_set_bytes', purpose: 'Memory of each namespace', expr: 'sum by (namespace) (container_memory_working_set_bytes{container!=""})' },
  { metric: 'kube_pod_status_phase', purpose: 'Pods in each phase', expr: 'sum by (phase) (kube_pod_status_phase)' },
  { metric: 'prometheus_http_requests_total', purpose: 'Requests per second', expr: 'sum by (handler) (rate(prometheus_http_requests_total[5m]))' },
  { metric: 'process_resident_memory_bytes', purpose: 'Largest processes', expr: 'topk(10, process_resident_memory_bytes)' },
  { metric: 'scrape_duration_seconds', purpose: 'Slowest scrapes', expr: 'topk(10, scrape_duration_seconds)' },
  { metric: 'scrape_samples_scraped', purpose: 'Samples that each job exposes', expr: 'sum by (job) (scrape_samples_scraped)' },
  { metric: 'target_info', purpose: 'Instances of each OpenTelemetry service', expr: 'count by (job) (target_info)' },
];

const SELECTOR = `{__name__=~"${EXAMPLES.map(({ metric }) => metric).join('|')}"}`;

export function Examples({ onPick }: { onPick: (expr: string) => void }) {
  const [start] = useState(() => Math.floor(Date.now() / 1000) - RECENT_SECONDS);
  // A failure is not shown: nobody asked for examples, and the first query reports what is wrong.
  const names = useApi<string[]>('label/__name__/values', { 'match[]': SELECTOR, start }).data?.data ?? [];
  const examples = EXAMPLES.filter(({ metric }) => names.includes(metric)).slice(0, SHOWN_MAX);
  if (examples.length === 0) return null;
  return (
    <div className="series-list examples" role="group" aria-label="Examples">
      <p className="aside">Or try one of these:</p>
      {examples.map(({ purpose, expr }) => (
        <button key={expr} type="button" onClick={() => onPick(expr)}>
          <span className="purpose">{purpose}</span>
          <span className="mono wraps">{expr}</span>
        </button>
      ))}
    </div>
  );
}
