// Alertmanager's API, version 2, where this server has one: alerts, silences, and who is told of what.

import { keepPreviousData, useQuery, type UseQueryResult } from '@tanstack/react-query';

import { ApiError, base, type Labels } from '../api';
import { type Matcher, matchersOf, matchersText, matcherText } from '../matchers';

const EVERY_MS = 5000;
/** How many alerts of one rule or name the pages load, unless somebody asks for all. */
export const ALERT_LIMIT = 2000;
/** The key under which the browser keeps the author of its last silence. */
export const AUTHOR = 'norn.author';
/** As the start of a silence, this means now by the server's clock. */
const UNSET_TIME = '0001-01-01T00:00:00Z';

export interface Silence {
  id: string;
  status: { state: 'active' | 'pending' | 'expired' };
  matchers: Matcher[];
  startsAt: string;
  endsAt: string;
  createdBy: string;
  comment: string;
  annotations?: Labels;
}

/** The annotation of a silence that also ends with the alerts that were firing at its start. */
export const UNTIL_RESOLVED = 'norn_until_resolved';
/** The annotation of an acknowledgement that leaves out alerts with more labels than it names. */
export const EXACT_LABELS = 'norn_exact_labels';

export function isAcknowledgement(silence: Silence | undefined): boolean {
  return silence?.annotations?.[UNTIL_RESOLVED] === 'true';
}

export type SilenceDraft = Omit<Silence, 'id' | 'status'> & { id?: string };

export interface KnownAlert {
  fingerprint: string;
  labels: Labels;
  annotations: Labels;
  startsAt: string;
  receivers: { name: string }[];
  status: { state: string; silencedBy: string[]; inhibitedBy: string[] };
}

/** What became of an alert for one receiver. */
export interface Fate {
  fingerprint: string;
  state: 'told' | 'silenced' | 'inhibited' | 'muted' | 'waiting' | 'nobody to tell';
  /** Silences, or the alert that stands for this one. */
  by?: string[];
}

/** A message that one integration of a receiver did not take. */
export interface Failure {
  integration: string;
  reason: string;
  /** Without one, it is tried at the next check. */
  nextAttemptAt: string | null;
}

export interface PlannedGroup {
  key: string;
  receiver: string;
  mutedBy: string[];
  /** Whether those are the times in which the route is active. */
  outsideActiveTimes?: boolean;
  lastLookAt: string | null;
  nextLookAt: string;
  failures: Failure[];
  /** Parts of its last message that could not be made. */
  templateErrors: { integration: string; error: string }[];
  alerts: Fate[];
}

export interface Plan {
  groups: PlannedGroup[];
  /** How many alerts of each name lie beyond `alert_limit`. */
  omittedAlerts?: Record<string, number>;
}

/** Asks `path` below `/api/v2/`; `body` is sent as JSON. */
export async function askV2<T>(path: string, init: { method?: string; body?: unknown; signal?: AbortSignal } = {}): Promise<T> {
  const { method = 'GET', body, signal } = init;
  const request: RequestInit = { method };
  if (signal) request.signal = signal;
  if (body !== undefined) {
    request.body = JSON.stringify(body);
    request.headers = { 'Content-Type': 'application/json' };
  }
  let response: Response;
  try {
    response = await fetch(`${base}api/v2/${path}`, request);
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError('The server does not answer. Is it running, and can this browser reach it?', 'unreachable', 0);
  }
  const text = await response.text();
  let answer: unknown = text;
  try {
    answer = JSON.parse(text);
  } catch {
    // Some answers have no body, and some faults are plain text.
  }
  if (!response.ok) {
    const message = typeof answer === 'object' && answer && 'message' in answer ? String(answer.message) : String(answer);
    throw new ApiError(message.slice(0, 2000) || response.statusText, 'refused', response.status);
  }
  return answer as T;
}

/** Creates or changes a silence. A new one that is due starts by the server's clock, since the browser's may be ahead. */
export async function saveSilence(draft: SilenceDraft): Promise<void> {
  // An edit of an acknowledgement that has ended meanwhile would make an ordinary silence, which mutes the next incident.
  const hasEnded = async () => draft.annotations?.[UNTIL_RESOLVED] === 'true' && (await askV2<Silence>(`silence/${draft.id}`, {})).status.state === 'expired';
  const isNew = draft.id === undefined || (await hasEnded());
  const startsAt = isNew && Date.parse(draft.startsAt) <= Date.now() ? UNSET_TIME : draft.startsAt;
  return askV2('silences', { method: 'POST', body: { ...draft, id: isNew ? undefined : draft.id, startsAt } });
}

/** Asks again and again, unless there is no Alertmanager here. */
export function useV2<T>(path: string, isWanted = true, everyMs = EVERY_MS): UseQueryResult<T> {
  return useQuery({
    queryKey: ['v2', path],
    queryFn: ({ signal }) => askV2<T>(path, { signal }),
    enabled: isWanted,
    placeholderData: keepPreviousData,
    refetchInterval: (query) => (isMissing(query.state.error) ? false : everyMs),
  });
}

/** Tells whether an error means that this server has no Alertmanager. */
export function isMissing(error: unknown): boolean {
  return error instanceof ApiError && error.status === 404;
}

/** The path of the alerts that matchers select. */
export function alertsPath(matchers: Matcher[]): string {
  return `alerts?${new URLSearchParams(matchers.map((matcher) => ['filter', matcherText(matcher)]))}`;
}

/** Where a silence for these labels is made. */
export function silenceLink(labels: Labels): string {
  return `/silences?${new URLSearchParams({ filter: matchersText(matchersOf(labels)) })}`;
}

/** Returns the name of a receiver from a notification's link, which has it as a pattern: `web\.hook`. */
export function receiverOfPattern(pattern: string): string {
  return pattern.replace(/\\([\\.+*?()|[\]{}^$])/g, '$1');
}

/** Alertmanager's own addresses, which notifications link to, in those of this page; null for others. */
export function placeOfHash(hash: string): string | null {
  const [, path = '', query] = /^#\/([^?]*)(?:\?(.*))?$/s.exec(hash) ?? [];
  const params = new URLSearchParams(query);
  const states = ['active', 'silenced', 'inhibited'].filter((state) => params.get(state) !== 'false');
  if (states.length < 3) params.set('state', states.join(',') || 'none');
  if (path === 'alerts' || path === 'status') return `/${path}?${params}`;
  const [isOfSilences, id, edit] = /^silences(?:\/([^/]+)(\/edit)?)?\/?$/.exec(path) ?? [];
  if (!isOfSilences) return null;
  const filter = params.get('filter') ?? '';
  const wanted: Record<string, string> = id === 'new' ? { filter, comment: params.get('comment') ?? '' } : id ? { [edit ? 'edit' : 'id']: id } : { search: filter };
  return `/silences?${new URLSearchParams(wanted)}`;
}
