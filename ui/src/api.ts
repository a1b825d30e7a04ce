// The HTTP API: where it is, how its envelope is read, and the shapes of what the pages ask for.

import { keepPreviousData, useQuery } from '@tanstack/react-query';

import { chosenClusters } from './clusters/choice';
import { standpoint } from './clusters/standpoint';

/** The path that the page lies below: all its own paths have one segment. */
export const base = location.pathname.replace(/[^/]*$/, '');

/** What the API refused, in its own words. */
export class ApiError extends Error {
  constructor(
    message: string,
    readonly kind: string,
    readonly status: number,
  ) {
    super(message);
  }
}

export interface Answer<T> {
  data: T;
  warnings: string[];
  infos: string[];
}

export type Params = Record<string, string | string[] | number | undefined>;

/** Asks the chosen clusters for `path` below `/api/v1/`; parameters that are undefined are left out. */
export async function ask<T>(
  path: string,
  params: Params = {},
  options: { signal?: AbortSignal; method?: 'GET' | 'POST' } = {},
): Promise<Answer<T>> {
  const form = new URLSearchParams();
  for (const [name, value] of Object.entries({ clusters: chosenClusters().join(','), ...standpoint(), ...params })) {
    for (const one of [value].flat()) {
      if (one !== undefined && one !== '') form.append(name, String(one));
    }
  }
  const isPost = options.method === 'POST';
  const query = isPost || form.size === 0 ? '' : `?${form}`;
  const init: RequestInit = { method: options.method ?? 'GET' };
  if (options.signal) init.signal = options.signal;
  if (isPost) init.body = form;
  let response: Response;
  try {
    response = await fetch(`${base}api/v1/${path}${query}`, init);
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new ApiError('The server does not answer. Is it running, and can this browser reach it?', 'unreachable', 0);
  }
  const text = await response.text();
  let body: { status?: string; data?: T; error?: string; errorType?: string; warnings?: string[]; infos?: string[] };
  try {
    body = JSON.parse(text);
  } catch {
    throw new ApiError(text.slice(0, 2000) || response.statusText, `status ${response.status}`, response.status);
  }
  if (body.status !== 'success') {
    throw new ApiError(body.error ?? text.slice(0, 2000), body.errorType ?? 'error', response.status);
  }
  return { data: body.data as T, warnings: body.warnings ?? [], infos: body.infos ?? [] };
}

/** Asks again each `everyMs`, and keeps what was there until the next answer. */
export function useApi<T>(path: string, params: Params = {}, everyMs?: number) {
  return useQuery({
    queryKey: [path, params],
    queryFn: ({ signal }) => ask<T>(path, params, { signal }),
    placeholderData: keepPreviousData,
    ...(everyMs ? { refetchInterval: everyMs } : {}),
  });
}

export type Labels = Record<string, string>;

export interface Histogram {
  count: string;
  sum: string;
  buckets?: [number, string, string, string][];
}

export interface VectorSample {
  metric: Labels;
  value?: [number, string];
  histogram?: [number, Histogram];
}

export interface MatrixSeries {
  metric: Labels;
  values?: [number, string][];
  histograms?: [number, Histogram][];
}

export interface QueryStats {
  timings: Record<string, number>;
  samples: { totalQueryableSamples: number; samplesRead: number; peakSamples: number };
}

export interface ExplainNode {
  id: number;
  kind: string;
  name: string;
  text: string;
  from: number;
  to: number;
  children: number[];
  steps: number;
  stepInvariant: boolean;
  evaluatedBy: string;
  select?: number;
  stats?: {
    series: number;
    samples: number;
    samplesRead: number;
    memoryBytes: number;
    resultBytes: number;
    wallSeconds: number;
    busySeconds: number;
  };
}

/** What one cluster had to do with a query. */
export interface ClusterRead {
  name: string;
  /** Why it was not asked. */
  leftOut?: string;
  /** Who evaluated there, as `pushed` has it. */
  owner?: string;
  /** What the result lacks of it. */
  missing?: string;
  bytes?: number;
  seconds?: number;
}

export interface Explanation {
  query: string;
  root: number;
  nodes: ExplainNode[];
  selects: { id: number; selector: string; start: number; end: number; nodes: number[]; series?: number }[];
  pushed: {
    owner: string;
    nodes: { node: number; firstStep: number; steps: number }[];
    series: number;
    samplesRead: number;
    rows: number;
    bytes: number;
    seconds: number;
  }[];
  /** Where there are several. */
  clusters?: ClusterRead[];
}

export type QueryResult = { stats?: QueryStats; explain?: Explanation } & (
  | { resultType: 'vector'; result: VectorSample[] }
  | { resultType: 'matrix'; result: MatrixSeries[] }
  | { resultType: 'scalar' | 'string'; result: [number, string] }
);

export interface SeriesExemplars {
  seriesLabels: Labels;
  exemplars: { labels: Labels; value: string; timestamp: number }[];
}

export interface Target {
  discoveredLabels: Labels;
  labels: Labels;
  scrapePool: string;
  scrapeUrl: string;
  globalUrl: string;
  lastError: string;
  lastScrape: string;
  lastScrapeDuration: number;
  health: 'up' | 'down' | 'unknown';
  scrapeInterval: string;
  scrapeTimeout: string;
  scraper?: string;
  /** Whether another cluster scrapes it. */
  remote?: boolean;
}

export interface Targets {
  activeTargets: Target[];
  droppedTargets: { discoveredLabels: Labels; scrapePool: string }[];
  droppedTargetCounts: Record<string, number>;
  /** Why jobs of the own cluster may lack targets. */
  scrapePoolErrors?: Record<string, string>;
}

export interface Replica {
  node: number;
  name: string;
  live: boolean;
  /** Whether others are taking its place. */
  leaving: boolean;
  state?: string;
  term?: number;
  leader?: number;
  lastLogIndex?: number;
  appliedIndex?: number;
  receivers?: { name: string; behindSeconds: number; skipped?: [number, number] }[];
  series?: number;
  samples?: number;
}

export interface Member {
  node: number;
  name: string;
  role: string;
  zone: string;
  live: boolean;
  /** Whether it gives its replicas to others. */
  draining: boolean;
  grpcAddress: string;
  httpAddress: string;
  /** Absent while the leader of the control group has not heard it. */
  release?: string;
  /** The highest cluster level that it reads. */
  level?: number;
  /** Only of an ingester that answers. */
  health?: IngesterHealth;
}

export interface IngesterHealth {
  fsyncSeconds: number;
  /** The ingesters with which it shares a group. One that does not answer has no round trip. */
  peers: { name: string; roundTripSeconds?: number }[];
  /** What is slow or cut; each text follows the ingester's name. */
  problems: string[];
}

export interface Shard {
  shard: number;
  /** Whether its replicas are where they shall be. */
  settled: boolean;
  slots: number;
  publishedUntil?: number;
  blocks: number;
  blockBytes: number;
  replicas: Replica[];
}

export interface Cluster {
  name: string;
  externalLabels?: Labels;
  version: number;
  /** What members may write. */
  level: number;
  /** Why the level is not higher, where a higher one is to come. */
  nextLevel?: string;
  /** Present if the loss of one ingester would stop the cluster; a warning says why. */
  lacksRedundancy?: boolean;
  members: Member[];
  control: Replica[];
  shards: Shard[];
  jobs: { id: string; holder: string; kind: string; inputs: number; level: number }[];
}

export interface Block {
  id: string;
  shard: number;
  level: number;
  resolution: number;
  minTime: number;
  maxTime: number;
  series: number;
  samples: number;
  seriesBytes: number;
  chunksBytes: number;
  key: string;
  parents: string[];
  deletes: number;
  tombstoned?: string;
  setAside?: string;
}

export interface Blocks {
  total: number;
  offset: number;
  blocks: Block[];
}

export interface Count {
  name: string;
  value: number;
}

/** What the series with one value of the limited label are. A limit of 0 is none. */
export interface LimitedValue {
  value: string;
  series: number;
  limit: number;
  /** Whether new series are refused. */
  refuses: boolean;
  grown: number;
  grownSeconds: number;
  /** Estimated, those with the most series first. */
  metrics: Count[];
  /** Labels of the first metric, those with the most values first. */
  labels: string[];
}

export interface Limits {
  label: string;
  series: number;
  limit: number;
  /** Whether a shard has its share of the limit on all series. */
  totalReached: boolean;
  fullIngesters: string[];
  values: LimitedValue[];
}

export interface TsdbStatus {
  headStats: { numSeries: number; numLabelPairs: number; chunkCount: number; minTime: number; maxTime: number };
  seriesCountByMetricName: Count[];
  labelValueCountByLabelName: Count[];
  memoryInBytesByLabelName: Count[];
  seriesCountByLabelValuePair: Count[];
}

/** Who says that they sent a query. */
export interface QueryOrigin {
  dashboard?: string;
  panel?: string;
  user?: string;
  ruleGroup?: string;
  throughHub?: boolean;
}

export interface AskedQuery {
  query: string;
  /** The step of an instant query is 0. */
  range: { start: string; end: string; stepMs: number };
  origin: QueryOrigin;
}

export interface ActiveQuery extends AskedQuery {
  id: number;
  state: 'waiting' | 'running';
  startTime: string;
  durationSeconds: number;
  samplesRead: number;
  memoryBytes: number;
}

/** The cost of a group of queries, with the slowest of them. */
export interface QueryCost extends AskedQuery {
  users?: string[];
  count: number;
  failed: number;
  evaluationSeconds: number;
  slowestSeconds: number;
  queueSeconds: number;
  samplesRead: number;
  peakMemoryBytes: number;
  lastTime: string;
}

export interface Alert {
  labels: Labels;
  annotations: Labels;
  state: string;
  activeAt?: string;
  /** Since when it fires only because of the rule's keep_firing_for. */
  keepFiringSince?: string;
  held?: AlertHold;
  value: string;
}

/** Why an alert fires although its rule's result lacks it. */
export interface AlertHold {
  reason: string;
  /** Its latest end; absent while the alert waits for its cluster. */
  until?: string;
}

export interface Rule {
  name: string;
  query: string;
  type: 'alerting' | 'recording';
  health: string;
  lastError?: string;
  /** Of its last evaluation. */
  warnings?: string[];
  /** The metrics that it names, and that have no series. */
  templateError?: string;
  missingMetrics?: string[];
  lastEvaluation: string;
  evaluationTime: number;
  labels?: Labels;
  annotations?: Labels;
  state?: string;
  duration?: number;
  alerts?: Alert[];
  /** Those beyond `alert_limit`. */
  omittedAlerts?: { firing: number; pending: number };
  /** With the hold that may end last. */
  heldAlerts?: AlertHold & { count: number };
}

/** The cluster that evaluates a rule group. */
export interface GroupCluster {
  name: string;
  labels: Labels;
  own: boolean;
  /** Of its web page; empty if it is not known. */
  url: string;
}

export interface RuleGroup {
  /** The latest time for which input of its recording rules arrived after they were evaluated. */
  lateInput?: { start: string; end: string };
  /** Evaluations that the recording rules missed and did not make up for. */
  missingResults?: { start: string; end: string; reason: string }[];
  name: string;
  file: string;
  /** Absent if the querier does not know which cluster evaluates the group. */
  cluster?: GroupCluster;
  /** Absent if each rule reads its own cluster and those that it names. */
  scope?: 'own' | 'all';
  interval: number;
  rules: Rule[];
  lastEvaluation: string;
  evaluationTime: number;
}
